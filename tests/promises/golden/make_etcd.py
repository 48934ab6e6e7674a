"""Makes the files of a real etcd that tests restore: `python -m tests.promises.golden.make_etcd ETCD
[ETCDCTL]`.

For the version of the program ETCD it writes to `etcd/`: a snapshot, the `db` of the stopped member, and what
etcd itself answers about that state. Files that exist are replaced.
"""

import json
import lzma
import socket
import subprocess
import sys
import time
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import ProxyHandler, Request, build_opener

FOLDER = Path(__file__).with_name("etcd")
PASSWORDS = {"root": "root's secret", "app": "gänse-" * 3}
# In the order in which they join the lock, which is not that of their keys.
CONTENDERS = (0x7FFFFFFFFFFFFFFF, 0x10, 0x694D77AA9E38260F)
NEGATIVE_LEASE = -5


class Etcd:
    def __init__(self, url: str) -> None:
        self.url = url
        self.token = ""

    def call(self, path: str, **fields):
        body = json.dumps(fields, default=lambda data: b64encode(data).decode()).encode()
        request = Request(f"{self.url}/v3/{path}", body, {"Authorization": self.token} if self.token else {})
        with build_opener(ProxyHandler({})).open(request, timeout=30) as answer:
            return json.load(answer)

    def put(self, key: bytes, value: bytes = b"", lease: int = 0) -> int:
        return int(self.call("kv/put", key=key, value=value, lease=str(lease))["header"]["revision"])


def _free_url() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"http://127.0.0.1:{server.getsockname()[1]}"


@contextmanager
def running(program: str, directory: Path, *flags: str) -> Iterator[Etcd]:
    etcd, peer = Etcd(_free_url()), _free_url()
    command = [program, f"--data-dir={directory}", f"--initial-cluster=default={peer}", *flags]
    command += [f"--{name}-urls={etcd.url}" for name in ("listen-client", "advertise-client")]
    command += [f"--{name}-urls={peer}" for name in ("listen-peer", "initial-advertise-peer")]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            deadline = time.monotonic() + 60
            while time.monotonic() < deadline:
                with suppress(OSError):
                    etcd.call("kv/range", key=b"a")
                    break
                time.sleep(0.1)
            yield etcd
        finally:
            process.terminate()


def _write_keys(etcd: Etcd) -> None:
    for number in range(300):  # more than a page, so that the tree has branches
        etcd.put(b"/many/%03d" % (number * 7 % 200), b"value %d" % number)
    etcd.put(b"/again", b"first")
    etcd.call("kv/deleterange", key=b"/again")
    etcd.call("kv/compaction", revision=etcd.put(b"/again", b"second"), physical=True)
    etcd.put(b"/large", bytes(range(256)) * 100)  # of several pages
    etcd.put(b"\0\xff binary", b"\0")
    etcd.put(b"/empty")
    etcd.put(b"/many/000", b"after the compaction")
    etcd.call("kv/txn", success=[{"request_put": {"key": key, "value": b"t"}} for key in (b"/t/b", b"/t/a")])
    for ttl_seconds, lease in enumerate((*CONTENDERS, NEGATIVE_LEASE, 77), 3600):
        etcd.call("lease/grant", ID=str(lease), TTL=ttl_seconds)
    for lease in CONTENDERS:
        etcd.put(b"/lock/%x" % lease, lease=lease)
    etcd.put(b"/leased", b"negative", NEGATIVE_LEASE)
    etcd.call("kv/deleterange", key=b"/many/198", range_end=b"/many0")  # the newest revision only deletes


def _write_users(etcd: Etcd) -> None:
    for role in ("root", "writer", "reader", "unused"):
        etcd.call("auth/role/add", name=role)
    for role, permission in (
        ("writer", {"permType": "READWRITE", "key": b"/many/", "range_end": b"/many0"}),
        ("writer", {"permType": "WRITE", "key": b"/drop"}),
        ("reader", {"permType": "READ", "key": b"/t", "range_end": b"\0"}),
    ):
        etcd.call("auth/role/grant", name=role, perm=permission)
    for name, password in PASSWORDS.items():
        etcd.call("auth/user/add", name=name, password=password)
    etcd.call("auth/user/add", name="certified", options={"no_password": True})
    for user, role in (("root", "root"), ("app", "writer"), ("app", "reader"), ("certified", "reader")):
        etcd.call("auth/user/grant", user=user, role=role)
    etcd.call("auth/enable")
    etcd.token = etcd.call("auth/authenticate", name="root", password=PASSWORDS["root"])["token"]


def _answers(etcd: Etcd) -> dict:
    found = etcd.call("kv/range", key=b"\0", range_end=b"\0")
    leases = [each["ID"] for each in etcd.call("lease/leases")["leases"]]
    return {
        "revision": int(found["header"]["revision"]),
        "kvs": found["kvs"],
        "leases": {lease: int(etcd.call("lease/timetolive", ID=lease)["grantedTTL"]) for lease in leases},
    }


def make(program: str, etcdctl: str = "etcdctl") -> None:
    with TemporaryDirectory() as name:
        scratch = Path(name)
        with running(program, scratch / "data") as etcd:
            version = ".".join(etcd.call("maintenance/status")["version"].split(".")[:2])
            _write_keys(etcd)
            _write_users(etcd)
            answers = _answers(etcd)
            login = f"--endpoints={etcd.url}", f"--user=root:{PASSWORDS['root']}"
            subprocess.run([etcdctl, *login, "snapshot", "save", scratch / "snapshot"], check=True)
        for kind, data in (
            ("snapshot", (scratch / "snapshot").read_bytes()),
            ("db", (scratch / "data/member/snap/db").read_bytes()),
            ("json", json.dumps(answers).encode()),
        ):
            (FOLDER / f"{version}.{kind}.xz").write_bytes(lzma.compress(data))


if __name__ == "__main__":
    make(*sys.argv[1:])
