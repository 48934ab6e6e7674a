"""The clients of a campaign that do not use Assent's library: one of etcd, and a browser.

Both speak TLS, keep their connection or login as long as it lasts, and turn to the next host if one fails.
"""

import json
import ssl
import time
from collections.abc import Callable, Sequence
from functools import partial
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, Final

import grpc

from kvstore.etcd.proto import messages
from kvstore.etcd.proto.codec import decode, encode
from tests.lab.campaigns.endurance.times import CALL_SECONDS, LEASE_SECONDS
from tests.lab.etcd_channel import OPTIONS
from tests.lab.processes import ETCD_PORT

HTTP_PORT: Final = 7301
USER: Final = "app"
PASSWORD_FILE: Final = "app.password"
AGAIN_SECONDS: Final = 0.3


class Away(Exception):
    """This host does not serve now."""


def repeated(attempt: Callable[[float], Any]) -> Any:
    """Makes attempts until one succeeds or the deadline has passed. Each is told the seconds that it has."""
    until = time.monotonic() + CALL_SECONDS
    while True:
        try:
            return attempt(until - time.monotonic())
        except Away:
            if time.monotonic() + 2 * AGAIN_SECONDS > until:
                raise
        time.sleep(AGAIN_SECONDS)


class EtcdClient:
    """Logs in with a certificate. All its calls may be repeated."""

    def __init__(self, addresses: Sequence[str]) -> None:
        files = [Path(name).read_bytes() for name in ("ca.pem", f"{USER}-key.pem", f"{USER}.pem")]
        target = "ipv4:" + ",".join(f"{address}:{ETCD_PORT}" for address in addresses)
        # gRPC checks the certificates of all addresses against one name.
        options = [*OPTIONS.items(), ("grpc.ssl_target_name_override", "assent")]
        self._channel = grpc.secure_channel(target, grpc.ssl_channel_credentials(*files), options)

    def _call(self, path: str, request: Any, answer: type, *, answers: int = 0) -> Any:
        """With `answers`, the call is a stream, and that many are awaited."""
        how = f"/etcdserverpb.{path}", encode, partial(decode, answer)

        def attempt(seconds: float) -> Any:
            try:
                if not answers:
                    return self._channel.unary_unary(*how)(request, seconds, wait_for_ready=True)
                stream = self._channel.stream_stream(*how)(iter([request]), seconds, wait_for_ready=True)
                try:
                    return [next(stream) for _ in range(answers)][-1]
                finally:
                    stream.cancel()
            except grpc.RpcError as status:
                if status.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED):
                    raise Away(status.details()) from None
                raise

        return repeated(attempt)

    def use(self, key: bytes, value: bytes) -> None:
        """Writes a key with a lease, and finds it by a read and by a watch."""
        grant = messages.LeaseGrantRequest(TTL=LEASE_SECONDS)
        lease = self._call("Lease/LeaseGrant", grant, messages.LeaseGrantResponse).ID
        put = messages.PutRequest(key=key, value=value, lease=lease)
        revision = self._call("KV/Put", put, messages.PutResponse).header.revision
        renew = messages.LeaseKeepAliveRequest(ID=lease)
        assert self._call("Lease/LeaseKeepAlive", renew, messages.LeaseKeepAliveResponse, answers=1).TTL > 0
        [found] = self._call("KV/Range", messages.RangeRequest(key=key), messages.RangeResponse).kvs
        assert found.value == value, f"read {found.value!r} after a put of {value!r}"
        watch = messages.WatchRequest(
            create_request=messages.WatchCreateRequest(key=key, start_revision=revision)
        )
        heard = self._call("Watch/Watch", watch, messages.WatchResponse, answers=2).events[0].kv
        assert heard.value == value, f"heard {heard.value!r} after a put of {value!r}"


class Browser:
    def __init__(self, addresses: Sequence[str]) -> None:
        self._addresses = list(addresses)
        self._context = ssl.create_default_context(cafile="ca.pem")
        self._cookie = ""

    def _ask(self, path: str, body: Any, seconds: float) -> tuple[int, str, bytes]:
        connection = HTTPSConnection(self._addresses[0], HTTP_PORT, timeout=seconds, context=self._context)
        headers = {"content-type": "application/json", "cookie": self._cookie}
        try:
            connection.request("POST" if body else "GET", f"/api/{path}", body and json.dumps(body), headers)
            answer = connection.getresponse()
            return answer.status, answer.getheader("set-cookie", ""), answer.read()
        except (OSError, HTTPException) as error:
            self._addresses.append(self._addresses.pop(0))
            raise Away(repr(error)) from None
        finally:
            connection.close()

    def _read(self, path: str, seconds: float) -> Any:
        status, _, body = self._ask(path, None, seconds)
        if status == 401:  # a session ends with its server
            login = {"user": USER, "password": Path(PASSWORD_FILE).read_text()}
            status, cookie, body = self._ask("login", login, seconds)
            if status == 200:
                self._cookie = cookie.partition(";")[0]
                status, _, body = self._ask(path, None, seconds)
        if status in (503, 504):
            raise Away(body)
        assert status == 200, f"{path} answered {status}: {body!r}"
        return json.loads(body)

    def use(self) -> None:
        for path in ("keys/value?key=/app/beat", "cluster"):
            repeated(partial(self._read, path))
