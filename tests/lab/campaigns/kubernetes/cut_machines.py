"""The step in which machines are cut off, each with its node and its proxy, while the API server reaches all.

Loopback cannot be cut like that. So this step has its own cluster and API server, on hosts of a lab. Only
processes of the lab reach these hosts: `python -m tests.lab.campaigns.kubernetes.cut_machines PLAN.json` runs
on that of the API server, and asks for each cut through a file.

The API server has one watch of etcd for each kind of object, at any of the proxies. Each machine is cut off
in turn, so each of these watches is hit.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import product
from pathlib import Path
from typing import Any, Final

from tests.lab.campaigns.kubernetes.api_server import ApiServer, Caller, Refused
from tests.lab.files import read_whole, write_whole
from tests.lab.hosts import Lab
from tests.lab.processes import ETCD_PORT, Nodes, Supervised

NODES: Final = ("n1", "n2", "n3")
API: Final = "api"
WAIT_SECONDS: Final = 120  # for all objects of one cut
STEP_SECONDS: Final = 900.0
_CORE, _RBAC = "/api/v1/namespaces/default", "/apis/rbac.authorization.k8s.io/v1"
KINDS: Final = (
    *(f"{_CORE}/{kind}" for kind in ("configmaps", "secrets", "serviceaccounts", "limitranges")),
    "/api/v1/namespaces",
    "/api/v1/nodes",
    f"{_RBAC}/clusterroles",
    f"{_RBAC}/namespaces/default/roles",
    "/apis/coordination.k8s.io/v1/namespaces/default/leases",
)


def cut_each_machine(programs: Path | None, directory: Path) -> str:
    """Runs the step, and returns what it did. Raises OSError if this machine allows no namespaces."""
    with Lab(directory / "hosts", [*NODES, API], isolated=True) as lab:
        hosts = [lab.hosts[name] for name in NODES]
        proxies = [f"{host.address}:{ETCD_PORT}" for host in hosts]
        nodes = Nodes(hosts, directory, directory / "status.json", has_names=False)
        for node, proxy in zip(nodes.by_name.values(), proxies, strict=True):
            node.arguments += ["--etcd", proxy]
            node.start()
        write_whole(directory / "plan.json", {"programs": programs and str(programs), "proxies": proxies})
        command = [sys.executable, "-m", __name__, str(directory / "plan.json")]
        inside = Supervised(lab.hosts[API], command, directory / "api.log")
        inside.start()
        cut, give_up_at = None, time.monotonic() + STEP_SECONDS
        while inside.exit_code() is None:
            assert time.monotonic() < give_up_at, f"the step does not end:\n{inside.log_tail()}"
            if (wanted := read_whole(directory / "wanted.json").get("cut")) != cut:
                lab.switch.heal()
                for one, other in product([wanted], set(NODES) - {wanted}):
                    lab.switch.cut(one, other)
                    lab.switch.cut(other, one)
                cut = wanted
                write_whole(directory / "done.json", {"cut": cut})
            time.sleep(0.1)
        assert inside.exit_code() == 0, inside.log_tail()
        return inside.log_tail()


# ---------------------------------------------------------------- on the host of the API server


def main(path: Path) -> None:
    plan, directory = read_whole(path), path.parent
    server = ApiServer(plan["programs"] and Path(plan["programs"]), directory / "server", plan["proxies"])
    seconds = []
    try:
        server.start()
        for node in NODES:
            with closing(Caller(server)) as caller:
                lists = (_surely(caller, "GET", f"{kind}?resourceVersion=0") for kind in KINDS)
                versions = [found["metadata"]["resourceVersion"] for found in lists]
            write_whole(directory / "wanted.json", {"cut": node})
            while read_whole(directory / "done.json").get("cut") != node:
                time.sleep(0.1)
            began = time.monotonic()
            with ThreadPoolExecutor(len(KINDS)) as pool:
                name = f"without-{node}"
                seen = list(pool.map(_is_seen, [server] * len(KINDS), KINDS, versions, [name] * len(KINDS)))
            silent = [kind for kind, is_seen in zip(KINDS, seen, strict=True) if not is_seen]
            assert not silent, f"while {node} is cut off, these watches are silent: {silent}"
            seconds.append(time.monotonic() - began)
    finally:
        server.stop()
    print(f"{len(KINDS)} kinds of objects at each of {len(NODES)} cuts, all seen within {max(seconds):.0f} s")


def _is_seen(server: ApiServer, kind: str, version: str, name: str) -> bool:
    """Makes an object, and waits until the API server's cache has it, which only its watch of etcd fills."""
    with closing(Caller(server)) as caller:
        _surely(caller, "POST", kind, {"metadata": {"name": name}})
    give_up_at = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < give_up_at:
        with closing(Caller(server)) as watcher:
            try:
                for event in watcher.watch(f"{kind}?watch=1&resourceVersion={version}&timeoutSeconds=10"):
                    if event["type"] == "ERROR":  # the cache was filled anew, so begin with what it has
                        version = "0"
                    elif event["object"]["metadata"]["name"] == name:
                        return True
            except Refused as refused:
                assert _is_passing(refused), refused
                time.sleep(0.2)
    return False


def _surely(caller: Caller, method: str, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
    """As a controller does: repeats a call that has met the proxy which is cut off."""
    give_up_at = time.monotonic() + WAIT_SECONDS
    while True:
        try:
            return caller.call(method, path, body)
        except Refused as refused:
            if refused.status == 409:
                return {}  # an earlier attempt has made it
            assert _is_passing(refused) and time.monotonic() < give_up_at, refused
        time.sleep(0.2)


def _is_passing(refused: Refused) -> bool:
    return refused.status >= 500 or refused.status == 429


if __name__ == "__main__":
    main(Path(sys.argv[1]))
