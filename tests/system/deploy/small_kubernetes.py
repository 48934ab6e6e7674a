"""An API server of Kubernetes with just the calls that the chart's Jobs make, on loopback."""

import base64
import http.server
import json
import ssl

from tests.system.kvstore.http.served_site import CERTIFICATES

TOKEN = "a-token"


class SmallKubernetes(http.server.HTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Answer)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(CERTIFICATES / "server.pem", CERTIFICATES / "server.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.secrets = {}  # files by name, by the name of the secret
        self.replicas, self.ready = 0, []  # of the StatefulSet, whose pods have the digest "old"
        self.failures = {}  # by method: the statuses with which its next calls fail

    def answer(self, method, place, body):
        if self.failures.get(method):
            return self.failures[method].pop(), {"message": "as the test wants it"}
        data = body.get("data", {})
        files = {name: base64.b64decode(text) for name, text in data.items() if text is not None}
        match method, place.split("/"):
            case "GET", ["statefulsets", "assent"] if self.replicas:
                about = {"annotations": {"assent/pod-digest": "old"}}
                return 200, {"metadata": about, "spec": {"replicas": self.replicas}}
            case "GET", ["pods?labelSelector=app%3Dassent"]:
                numbers = {*range(self.replicas), *self.ready}  # a pod may outlive its StatefulSet
                return 200, {"items": [self._pod(number) for number in numbers]}
            case "GET", ["secrets", name] if name in self.secrets:
                data = {file: base64.b64encode(each).decode() for file, each in self.secrets[name].items()}
                return 200, {"data": data}
            case "POST", ["secrets"]:
                return 201 if self.secrets.setdefault(body["metadata"]["name"], files) is files else 409, {}
            case "PATCH", ["secrets", name] if name in self.secrets:
                kept = {file: each for file, each in self.secrets[name].items() if file not in data}
                self.secrets[name] = kept | files
                return 200, {}
        return 404, {}

    def _pod(self, number):
        condition = {"type": "Ready", "status": str(number in self.ready)}
        return {"metadata": {"name": f"assent-{number}"}, "status": {"conditions": [condition]}}


class _Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        assert self.headers["Authorization"] == f"Bearer {TOKEN}"
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        status, answer = self.server.answer(self.command, self.path.partition("/namespaces/shop/")[2], body)
        self.send_response(status)
        self.send_header("Content-Length", str(len(text := json.dumps(answer).encode())))
        self.end_headers()
        self.wfile.write(text)

    do_POST = do_PATCH = do_GET  # noqa: N815

    def log_message(self, *_):
        pass
