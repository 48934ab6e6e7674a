"""The command line of a node that asks for names in a file, as if that were the name server.

    python -m tests.system.cluster.named_node node --data-dir DIR …

The file `names` beside DIR holds a line with host and address for each name; all names end with .test.
Without the file the name server is silent: whoever asks waits. A name that is not in the file is unknown.
libzmq would ask a real server for a name that is bound, so the address of the loopback interface is bound in
its place, if the name is known.
"""

import re
import socket
import sys
import time
from pathlib import Path
from typing import Any

from actors import EndpointUnusable, sockets
from kvstore.cli import main

PAUSE_SECONDS = 0.02

bind, getaddrinfo = sockets.bind, socket.getaddrinfo


def look_up(host: str, *rest: Any, **options: Any) -> list[Any]:
    if host.endswith(".test"):
        file = Path(sys.argv[sys.argv.index("--data-dir") + 1]).with_name("names")
        while not file.exists():
            time.sleep(PAUSE_SECONDS)
        known = dict(line.split() for line in file.read_text().splitlines())
        if host not in known:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        host = known[host]
    return getaddrinfo(host, *rest, **options)


def bind_address(opened: sockets.Socket, endpoint: str) -> str:
    if named := re.fullmatch(r"tcp://([^/:]+\.test):(\d+)", endpoint):
        try:
            look_up(named[1], None)
        except OSError as error:
            raise EndpointUnusable(endpoint, "No such device") from error
        endpoint = f"tcp://127.0.0.1:{named[2]}"
    return bind(opened, endpoint)


if __name__ == "__main__":
    vars(socket)["getaddrinfo"] = look_up
    vars(sockets)["bind"] = bind_address
    main()
