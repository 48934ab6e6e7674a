"""An API server of Kubernetes that runs, is written to and is watched while its store changes three times."""

import http.client
import itertools
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from kvstore.cli.transfer.to_etcd import MARGIN
from kvstore.move.etcd_access import Access
from kvstore.move.etcd_gateway import Gateway
from tests.harness.waiting import wait_for
from tests.lab.campaigns.kubernetes.api_server import ApiServer, Caller, ProxiedCluster, Refused
from tests.lab.campaigns.kubernetes.campaign import config_map
from tests.lab.campaigns.move import stores
from tests.lab.campaigns.move.stores import Address, assent, etcdctl, side_of, url_of
from tests.lab.campaigns.move.waiters import LEASES, Contender
from tests.system.etcd.rounding_client import watch_and_compare

OBJECTS = 1000
MAPS = "/api/v1/namespaces/default/configmaps"
LOCK = "/locks/backup"
_FAILURES = (Refused, OSError, ValueError, http.client.HTTPException)


class Users:
    """A program that makes objects, and one that follows them as an informer does."""

    def __init__(self, stack: ExitStack, server: ApiServer) -> None:
        self.made: dict[str, float] = {}  # when each object was acknowledged
        self.known: set[str] = set()  # to the informer
        self.lists = 0
        self._server = server
        self._is_over = threading.Event()
        stack.callback(self._is_over.set)
        for work in (self._write, self._follow):
            threading.Thread(target=work, daemon=True).start()

    def _write(self) -> None:
        with closing(Caller(self._server)) as caller:
            for number in itertools.count():
                with suppress(*_FAILURES):
                    caller.call("POST", MAPS, config_map(f"live-{number}"))
                    self.made[f"live-{number}"] = time.monotonic()
                if self._is_over.wait(0.05):
                    return

    def _follow(self) -> None:
        revision = ""
        while not self._is_over.wait(0.1):
            with suppress(*_FAILURES), closing(Caller(self._server)) as caller:
                if not revision:
                    listed = caller.call("GET", MAPS)
                    self.known = {item["metadata"]["name"] for item in listed["items"]}
                    revision = listed["metadata"]["resourceVersion"]
                    self.lists += 1
                for event in caller.watch(f"{MAPS}?watch=1&resourceVersion={revision}&timeoutSeconds=30"):
                    if event["type"] == "ERROR":
                        revision = "" if event["object"]["code"] == 410 else revision
                        break
                    self.known.add(event["object"]["metadata"]["name"])
                    revision = event["object"]["metadata"]["resourceVersion"]


class Life:
    """Owned by one run. The steps follow one another, and `stack` ends what they start."""

    def __init__(self, stack: ExitStack, programs: Path | None, directory: Path) -> None:
        self._stack = stack
        self._directory = directory
        self._address = stack.enter_context(closing(Address()))
        self._server = ApiServer(programs, directory / "server", [self._address.address])
        self._etcd = stack.enter_context(stores.new_etcd(directory / "etcd"))
        self._restored = ProxiedCluster(directory / "restored")
        self._url = url_of(self._etcd)  # of the store that serves
        self.steps = (
            self.kubernetes_and_a_lock_live_on_etcd,
            self.they_move_to_assent_with_a_snapshot,
            self.they_move_back_with_an_export,
            self.a_user_logs_in_to_assent_with_its_old_password,
            self.they_move_to_assent_with_an_import,
        )

    def kubernetes_and_a_lock_live_on_etcd(self) -> str:
        self._address.lead_to(self._url)
        for words in (
            "user add root:secret",
            "user grant-role root root",
            "user add app:old-password",
            "role add locks",
            "role grant-permission locks --prefix readwrite /locks/",
            "user grant-role app locks",
        ):
            etcdctl(self._url, *words.split())
        self._stack.callback(self._server.stop)
        self._server.start()
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(self._make, [range(start, OBJECTS, 4) for start in range(4)]))
        with ExitStack() as contenders:  # they stop for a move, and their keys stay
            self._queue = [Contender(contenders, self._url, LOCK, lease).key for lease in LEASES]
        self._users = Users(self._stack, self._server)
        wait_for(lambda: self._users.made and self._users.lists, "the first objects and their list")
        return f"{OBJECTS} objects, a holder and two waiters"

    def _make(self, numbers: range) -> None:
        with closing(Caller(self._server)) as caller:
            for number in numbers:
                caller.call("POST", MAPS, config_map(f"object-{number}", "x" * 1000))

    def they_move_to_assent_with_a_snapshot(self) -> str:
        def move() -> str:
            file = self._directory / "etcd.db"
            etcdctl(self._url, "snapshot", "save", file)
            stores.restore(self._restored, file)
            return url_of(self._stack.enter_context(self._restored))

        told = self._switch(move, keeps_order=False)
        self._etcd.stop()
        return told

    def they_move_back_with_an_export(self) -> str:
        self._etcd = self._stack.enter_context(stores.new_etcd(self._directory / "new-etcd"))
        url = url_of(self._etcd)
        stores.bump(self._etcd, side_of(self._url).revision() + MARGIN)
        seconds = _timed(lambda: assent(self._restored, "export", f"--to-etcd={url}", "--prepare"))

        def move() -> str:
            assert "equals this cluster" in assent(self._restored, "export", f"--to-etcd={url}")
            return url

        told = self._switch(move)
        watch_and_compare(url)
        assert "/locks/" in etcdctl(url, "role", "get", "locks")
        assert "locks" in etcdctl(url, "user", "get", "app")
        return f"prepared in {seconds:.1f} s; {told}"

    def a_user_logs_in_to_assent_with_its_old_password(self) -> str:
        """Only now, because the API server has no password with which it could log in."""
        url = url_of(self._restored)
        etcdctl(url, "auth", "enable")
        app = Gateway(url, Access(user="app:old-password"), stores.WAIT_SECONDS)
        assert app.ask("kv/range", key=self._queue[0].encode())["count"] == "1"
        self._restored.stop()
        return "and reads the lock"

    def they_move_to_assent_with_an_import(self) -> str:
        cluster = self._stack.enter_context(ProxiedCluster(self._directory / "imported"))
        self._stack.callback(self._server.stop)  # before its store
        url, source = url_of(cluster), f"--from-etcd={self._url}"
        seconds = _timed(lambda: assent(cluster, "import", source, "--prepare"))

        def move() -> str:
            assent(cluster, "import", source, "--replace")
            return url

        return f"prepared in {seconds:.1f} s; {self._switch(move)}"

    def _switch(self, move: Callable[[], str], *, keeps_order: bool = True) -> str:
        """Cuts the clients off, moves, checks, and lets them in again. `move` returns the new store."""
        users, lists, began = self._users, self._users.lists, time.monotonic()
        self._address.lead_to(None)
        old, self._url = side_of(self._url), move()
        new = side_of(self._url)
        before, after = [*old.rows()], [*new.rows()]
        stores.assert_equal(before, after)
        if keeps_order:
            stores.assert_same_order(before, after)
        queue = sorted((row.create_revision, row.key.decode()) for row in after if row.lease in LEASES)
        assert [key for _, key in queue] == self._queue, queue
        assert new.revision() > old.revision()
        self._address.lead_to(self._url)
        closed_seconds, count = time.monotonic() - began, len(users.made)
        wait_for(lambda: len(users.made) > count + 20, "further objects")
        made = dict(users.made)
        wait_for(lambda: users.known >= made.keys(), "the informer to know every object")
        assert users.lists > lists and len(users.known) >= OBJECTS + len(made), "it has not listed again"
        stored = {row.key.rpartition(b"/")[2].decode() for row in new.rows()}
        assert stored >= made.keys(), f"acknowledged and lost: {made.keys() - stored}"
        pause = max(later - earlier for earlier, later in itertools.pairwise(made.values()) if later > began)
        closed = f"the store was closed for {closed_seconds:.1f} s"
        return f"{len(after)} keys are equal; {closed}, and writes to Kubernetes paused for {pause:.1f} s"


def _timed(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began
