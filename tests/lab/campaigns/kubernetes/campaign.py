"""What the API server of Kubernetes has to do before Assent as it does before etcd, step by step.

A step is a method. It raises AssertionError, or Refused, if something is wrong, and returns what it did.
"""

import json
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any
from urllib.parse import quote

from kvstore.client import Client
from tests.harness.process_cluster import ROOT
from tests.lab.campaigns.kubernetes.api_server import (
    EVENT_SECONDS,
    ApiServer,
    Caller,
    ProxiedCluster,
    Refused,
)

OBJECTS = 2000
PAGE = 250
WRITERS = 4
LARGE_BYTES = 500_000
LARGE_WRITES = 160  # 80 MB of past, more than a node keeps of what is old
COMPACTION_SECONDS = 3
WAIT_SECONDS = 120.0
PATIENCE_SECONDS = 60.0  # of a client that repeats a call

MANIFESTS = ROOT / "deploy/kubernetes"

SPACE = "campaign"
MAPS = f"/api/v1/namespaces/{SPACE}/configmaps"
EVENTS = f"/api/v1/namespaces/{SPACE}/events"
LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{SPACE}/leases"

WIDGETS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, singular: widget, kind: Widget}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, properties: {size: {type: integer}}}
"""
WIDGET = """
apiVersion: example.com/v1
kind: Widget
metadata: {name: first}
spec: {size: 3}
"""


def config_map(name: str, text: str = "", **metadata: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, **metadata}, "data": {"text": text}}


class Campaign:
    """Owned by one run. The steps follow one another, and the later ones need the earlier ones."""

    def __init__(self, cluster: ProxiedCluster, server: ApiServer) -> None:
        self._cluster = cluster
        self._server = server
        self.steps: tuple[Callable[[], str], ...] = (
            self.objects_of_all_kinds_come_and_go,
            self.the_manifests_of_assent_itself_are_taken_without_a_warning,
            self.a_lease_is_changed_only_by_who_read_its_last_version,
            self.a_custom_resource_is_defined_and_used,
            self.a_watch_tells_each_change_in_order,
            self.a_list_in_pages_is_of_one_moment_while_others_write,
            self.a_list_goes_on_after_many_large_writes,
            self.writes_and_watches_survive_the_leader,
            self.an_event_ends_with_its_lease_though_the_leader_is_killed,
            self.all_is_there_after_a_restart,
            self.what_was_compacted_is_refused_and_lists_begin_anew,
            self.a_collection_is_deleted,
        )

    @contextmanager
    def _caller(self) -> Iterator[Caller]:
        with closing(Caller(self._server)) as caller:
            yield caller

    # -- single objects --------------------------------------------------------------------------------

    def objects_of_all_kinds_come_and_go(self) -> str:
        kubectl = self._server.kubectl
        kubectl("create", "namespace", SPACE)
        kubectl("-n", SPACE, "create", "secret", "generic", "hidden", "--from-literal=word=friend")
        secret = json.loads(kubectl("-n", SPACE, "get", "secret", "hidden", "-o", "json"))
        assert secret["data"] == {"word": "ZnJpZW5k"}, secret
        kubectl("-n", SPACE, "label", "secret", "hidden", "kind=word")
        assert kubectl("-n", SPACE, "get", "secrets", "-l", "kind=word", "-o", "name") == "secret/hidden\n"
        kubectl("-n", SPACE, "delete", "secret", "hidden")
        assert kubectl("-n", SPACE, "get", "secrets", "-o", "name") == ""
        return "a namespace, a secret"

    def the_manifests_of_assent_itself_are_taken_without_a_warning(self) -> str:
        kubectl = self._server.kubectl
        kubectl("label", "namespace", SPACE, "pod-security.kubernetes.io/warn=restricted")
        told = kubectl(
            "-n", SPACE, "apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors",
            "-f", str(MANIFESTS),
        )  # fmt: skip
        made = [line.partition(" ")[0] for line in told.splitlines()]
        assert "statefulset.apps/assent" in made, told
        return ", ".join(made)

    def a_lease_is_changed_only_by_who_read_its_last_version(self) -> str:
        with self._caller() as caller:
            lease = caller.call(
                "POST", LEASES, {"metadata": {"name": "leader"}, "spec": {"holderIdentity": "a"}}
            )
            lease["spec"]["holderIdentity"] = "b"
            renewed = caller.call("PUT", f"{LEASES}/leader", lease)
            assert int(renewed["metadata"]["resourceVersion"]) > int(lease["metadata"]["resourceVersion"])
            try:
                caller.call("PUT", f"{LEASES}/leader", lease)
            except Refused as refused:
                assert refused.status == 409, refused
            else:
                raise AssertionError("an old version was accepted")
            assert caller.call("GET", f"{LEASES}/leader") == renewed
        return "the second of two changes was refused with 409"

    def a_custom_resource_is_defined_and_used(self) -> str:
        kubectl = self._server.kubectl
        kubectl("apply", "-f", "-", text=WIDGETS)
        kubectl("wait", "--for=condition=Established", "crd/widgets.example.com", "--timeout=60s")
        kubectl("-n", SPACE, "apply", "-f", "-", text=WIDGET)
        kubectl("-n", SPACE, "patch", "widget", "first", "--type=merge", "-p", '{"spec":{"size":4}}')
        assert kubectl("-n", SPACE, "get", "widget", "first", "-o", "jsonpath={.spec.size}") == "4"
        return "defined, applied and patched"

    # -- watches and lists -----------------------------------------------------------------------------

    def a_watch_tells_each_change_in_order(self) -> str:
        with self._caller() as caller, self._caller() as watcher:
            began = caller.call("GET", MAPS)["metadata"]["resourceVersion"]
            for number in range(20):
                made = caller.call("POST", MAPS, config_map("watched", str(number)))
                caller.call("PUT", f"{MAPS}/watched", {**made, "data": {"text": "changed"}})
                caller.call("DELETE", f"{MAPS}/watched")
            path = f"{MAPS}?watch=1&resourceVersion={began}&fieldSelector=metadata.name%3Dwatched"
            events = [event["type"] for event in watcher.watch(f"{path}&timeoutSeconds=5")]
        assert events == ["ADDED", "MODIFIED", "DELETED"] * 20, events
        return f"{len(events)} events"

    def a_list_in_pages_is_of_one_moment_while_others_write(self) -> str:
        names = [f"object-{number:05}" for number in range(OBJECTS)]
        began = time.monotonic()
        self._make(names)
        seconds = time.monotonic() - began
        is_over = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(self._disturb, is_over)
            try:
                with self._caller() as caller:
                    pages = list(_pages(caller))
            finally:
                is_over.set()
            disturbed = writing.result()
        found = [item["metadata"]["name"] for page in pages for item in page["items"]]
        assert [name for name in found if name.startswith("object-")] == names
        assert len({page["metadata"]["resourceVersion"] for page in pages}) == 1, "pages of several moments"
        made = f"{len(found)} objects, made in {seconds:.0f} s"
        return f"{made}; {len(pages)} pages, {disturbed} writes meanwhile"

    def _make(self, names: list[str]) -> None:
        def make(some: list[str]) -> None:
            with self._caller() as caller:
                for name in some:
                    caller.call("POST", MAPS, config_map(name, name * 10))

        with ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(make, [names[start::WRITERS] for start in range(WRITERS)]))

    def _disturb(self, is_over: threading.Event) -> int:
        """Makes and deletes an object that comes before all others, and one behind them."""
        count = 0
        with self._caller() as caller:
            while not is_over.is_set():
                for name in ("a-disturbance", "z-disturbance"):
                    caller.call("POST", MAPS, config_map(name))
                    caller.call("DELETE", f"{MAPS}/{name}")
                    count += 2
        return count

    def a_list_goes_on_after_many_large_writes(self) -> str:
        """The pages behind the first one are read at its revision, which must not be forgotten meanwhile."""
        with self._caller() as caller:
            pages = _pages(caller)
            found = next(pages)["items"]
            caller.call("POST", MAPS, config_map("large"))
            for number in range(LARGE_WRITES):
                caller.call("PUT", f"{MAPS}/large", config_map("large", f"{number:08}" * (LARGE_BYTES // 8)))
            for page in pages:
                found += page["items"]
        names = [item["metadata"]["name"] for item in found]
        assert len(names) == len(set(names)) and "large" not in names
        return f"{LARGE_WRITES * LARGE_BYTES // 10**6} MB written between two pages"

    # -- failures --------------------------------------------------------------------------------------

    def writes_and_watches_survive_the_leader(self) -> str:
        """Kills the leader, with the proxy beside it, while objects are made and watched."""
        names = [f"survivor-{number:04}" for number in range(400)]
        seen: list[str] = []
        failures: list[str] = []
        slowest = 0.0
        killed = ""
        with self._caller() as caller, self._caller() as watcher, ThreadPoolExecutor(1) as pool:
            began = caller.call("GET", f"{MAPS}?limit=1")["metadata"]["resourceVersion"]
            watching = pool.submit(self._see, watcher, began, names[-1], seen)
            for number, name in enumerate(names):
                if number == len(names) // 2:
                    killed = self._cluster.wait_for_leader()
                    self._cluster.kill(killed)
                asked_at = time.monotonic()
                failures += self._make_surely(caller, name)
                slowest = max(slowest, time.monotonic() - asked_at)
            watching.result(WAIT_SECONDS)
        assert [name for name in seen if name.startswith("survivor-")] == names, seen
        self._cluster.start(killed)
        self._cluster.wait_until_caught_up(killed, WAIT_SECONDS)
        repeated = f"{len(failures)} calls repeated" + (f" ({failures[0]})" if failures else "")
        return f"{len(names)} objects, {repeated}, the slowest took {slowest:.1f} s"

    def _make_surely(self, caller: Caller, name: str) -> list[str]:
        """As a controller does: repeats the call until the object is there. Returns what failed before."""
        failures: list[str] = []
        give_up_at = time.monotonic() + PATIENCE_SECONDS
        while True:
            try:
                caller.call("POST", MAPS, config_map(name))
                return failures
            except Refused as refused:
                if refused.status == 409 and failures:
                    return failures  # the first attempt did it
                assert refused.status >= 500 and time.monotonic() < give_up_at, refused
                failures.append(str(refused))

    def _see(self, watcher: Caller, revision: str, last: str, seen: list[str]) -> None:
        """Notes the names of all new objects up to the last. A watch that ends is continued."""
        give_up_at = time.monotonic() + 2 * WAIT_SECONDS
        while time.monotonic() < give_up_at:
            path = f"{MAPS}?watch=1&resourceVersion={revision}&timeoutSeconds=30"
            for event in watcher.watch(path):
                assert event["type"] != "ERROR", event
                metadata = event["object"]["metadata"]
                revision = metadata["resourceVersion"]
                if event["type"] == "ADDED":
                    seen.append(metadata["name"])
                if metadata["name"] == last:
                    return
        raise AssertionError(f"{last} was never seen, only {len(seen)} others")

    def an_event_ends_with_its_lease_though_the_leader_is_killed(self) -> str:
        """Only Events get a lease of etcd. A Lease of Kubernetes is an object like any other."""
        about = {"kind": "Namespace", "name": SPACE, "namespace": SPACE}
        with (
            self._caller() as caller,
            Client(self._cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client,
        ):
            caller.call("POST", EVENTS, {"metadata": {"name": "seen"}, "involvedObject": about})
            stored = client.get(f"/registry/events/{SPACE}/seen")
            assert stored is not None and stored.lease, stored
            info = client.lease_info(stored.lease, keys=True)
            assert info.ttl_seconds == EVENT_SECONDS and info.keys == [stored.key], info
            killed = self._cluster.wait_for_leader()
            self._cluster.kill(killed)
            self._wait_until_gone(caller, f"{EVENTS}/seen")
            assert client.get(stored.key) is None
        self._cluster.start(killed)
        self._cluster.wait_until_caught_up(killed, WAIT_SECONDS)
        return f"lease {stored.lease:x} of {info.ttl_seconds} s"

    def _wait_until_gone(self, caller: Caller, path: str) -> None:
        give_up_at = time.monotonic() + WAIT_SECONDS
        while time.monotonic() < give_up_at:
            try:
                caller.call("GET", path)
            except Refused as refused:
                if refused.status == 404:
                    return
                assert refused.status >= 500, refused  # while there is no leader
            time.sleep(0.2)
        raise AssertionError(f"{path} is still there")

    def all_is_there_after_a_restart(self) -> str:
        with self._caller() as caller:
            before = caller.call("GET", MAPS)
        self._server.stop()
        self._cluster.restart_all(WAIT_SECONDS)
        seconds = self._server.start(compaction_seconds=COMPACTION_SECONDS)
        with self._caller() as caller:
            after = caller.call("GET", MAPS)
        assert after["items"] == before["items"]
        return f"{len(after['items'])} objects after {seconds:.1f} s"

    def what_was_compacted_is_refused_and_lists_begin_anew(self) -> str:
        """The API server compacts what is older than its interval. What it then needs is there."""
        with self._caller() as caller:
            page = caller.call("GET", f"{MAPS}?limit={PAGE}")
            token = quote(page["metadata"]["continue"])
            began = time.monotonic()
            while True:
                caller.call("PUT", f"{MAPS}/large", config_map("large", str(time.monotonic())))
                try:
                    caller.call("GET", f"{MAPS}?limit={PAGE}&continue={token}")
                except Refused as refused:
                    assert refused.status == 410, refused
                    token = quote(refused.answer["metadata"]["continue"])  # goes on at the present
                    break
                assert time.monotonic() - began < WAIT_SECONDS, "nothing was compacted"
                time.sleep(0.2)
            seconds = time.monotonic() - began
            rest = caller.call("GET", f"{MAPS}?continue={token}")
            assert rest["items"][0]["metadata"]["name"] > page["items"][-1]["metadata"]["name"]
        return f"after {seconds:.0f} s"

    def a_collection_is_deleted(self) -> str:
        """In pieces, because a call may take a minute at most."""
        count = 0
        with self._caller() as caller:
            while items := caller.call("GET", f"{MAPS}?limit={PAGE}")["items"]:
                caller.call("DELETE", f"{MAPS}?limit={PAGE}")
                count += len(items)
        return f"{count} objects"


def _pages(caller: Caller) -> Iterator[dict[str, Any]]:
    """Yields the list of all objects, page by page."""
    token = ""
    while True:
        page = caller.call("GET", f"{MAPS}?limit={PAGE}&continue={quote(token)}")
        yield page
        token = page["metadata"].get("continue", "")
        if not token:
            return
