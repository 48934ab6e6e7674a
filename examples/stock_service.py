"""A web service with three replicas, each of which takes every request. It survives the loss of one.

python examples/stock_service.py n1 8001    # and so n2 8002 and n3 8003
curl -X POST localhost:8001/stock/tea/5
curl localhost:8002/stock/tea
curl -X POST localhost:8001/renew/n3        # after n3 has lost its directory, and runs again
"""

import signal
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from raft import NotApplied, RaftError, Replicated, command, query, replicate

MEMBERS = {"n1": "127.0.0.1:7501", "n2": "127.0.0.1:7502", "n3": "127.0.0.1:7503"}


class Stock(Replicated):
    def __init__(self) -> None:
        self.items: dict[str, int] = {}

    @command
    def add(self, key: str, number: int) -> int:
        if self.get(key) + number < 0:
            raise ValueError(f"only {self.get(key)} are left")
        self.items[key] = self.get(key) + number
        return self.items[key]

    @query
    def get(self, key: str) -> int:
        return self.items.get(key, 0)


def answer(words: list[str]) -> tuple[int, object]:
    try:
        match words:
            case ["GET", "stock", key]:
                return 200, stock.get(key)
            case ["POST", "stock", key, number]:
                return 200, stock.add(key, int(number))
            case ["POST", "renew", name]:
                return 200, sorted(stock.replica.renew(name).voters)
        return 404, "no such path"
    except ValueError as error:
        return 400, error
    except RaftError as error:
        return 503 if isinstance(error, NotApplied) else 504, error  # only after 503, a retry is safe


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        status, text = answer([self.command, *self.path.strip("/").split("/")])
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.end_headers()
        self.wfile.write(f"{text}\n".encode())

    def do_POST(self) -> None:
        self.do_GET()


if __name__ == "__main__":
    name, port = sys.argv[1:]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # a clean stop leaves a snapshot
    with replicate(Stock(), name, members=MEMBERS, storage=f"stock-data/{name}") as stock:
        ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()
