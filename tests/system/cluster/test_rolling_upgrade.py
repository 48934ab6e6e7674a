"""Nodes of the last release and of this version are one cluster, in which clients of both notice nothing.

`tests/promises/golden/program-VERSION.zip` has the packages of that release. The cluster has keys, and each
client is a user, whom that release added. It has a kept path, limits, a quota and an archive, too.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from assentd import __version__
from kvstore import protocol
from kvstore.archive.replay import Replay
from kvstore.archive.storage import Directory, read_catalog
from kvstore.backup.backup_file import reading
from kvstore.backup.restorable_check import restored_in_memory
from kvstore.base.codes import CLUSTER_VERSION
from kvstore.client import Client, PermissionDenied, QuotaExceeded
from kvstore.client.ops.upkeep import set_time_steps
from kvstore.recipes import Counter, Queue, RateLimit, Semaphore
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ROOT
from tests.harness.waiting import wait_for
from tests.promises.golden.releases import LAST, LAST_CLUSTER_VERSION, unpack_program
from tests.system.cluster import steady_client
from tests.system.cluster.mixed_cluster import WAIT_SECONDS, MixedCluster, check_states

CLIENTS = "released", "present"
PATHS = "/load", "/locks", "/alive", "/over"
ROOT_KEY = "--keys", "root.key", "--timeout", "30"
DEAD_TTL_SECONDS = 2
OLD_RECIPES = """
from assentd import Client, Counter, Queue, RateLimit, Semaphore

with Client(keys="root.key", timeout_seconds=60) as client:
    assert Counter(client, "/shared/count").add() == 3
    assert RateLimit(client, "/shared/limit", 3, 3600).acquire(wait_seconds=0)
    queue = Queue(client, "/shared/queue")
    queue.put("old")
    with Semaphore(client, "/shared/slots", 2, wait_seconds=0), queue.take() as job:
        assert (len(job.value), job.attempt) == (1000, 2)
"""
# In each turn it puts and takes a job, and counts under a lock that all workers want. It holds its own lock
# and its first job until the end. Any failed call ends it.
WORKER = """
import json, sys
from assentd import Client, Queue, __version__

name, turns = sys.argv[1], 0
with Client(keys="root.key", timeout_seconds=60) as client:
    queue = Queue(client, "/jobs", ttl_seconds=30)

    def note(job):
        assert job.attempt == 1
        client.put(f"/done/{job.value.decode()}", "")

    queue.put(f"{name}/0")
    with client.lock(f"/locks/{name}", ttl_seconds=30) as held, queue.take() as first:
        while client.get("/over") is None:
            turns += 1
            queue.put(f"{name}/{turns}")
            with queue.take() as job:
                note(job)
            with client.lock("/locks/count", ttl_seconds=30):
                client.put("/count", str(int(client.get("/count").value) + 1))
            client.put(f"/load/{name}", str(turns))
        assert client.txn().when(held.is_held(), first.is_held()).commit().succeeded
        note(first)
print(json.dumps({"turns": turns, "release": __version__}))
"""


def run_command(
    program: Path, cluster: MixedCluster, *words: str, exit_code: int = 0
) -> subprocess.CompletedProcess[str]:
    """Runs the command line of this program, beside the cluster's key files."""
    done = subprocess.run(
        [sys.executable, "-P", "-m", "kvstore.cli", *words],
        env={**os.environ, "PYTHONPATH": str(program), "ASSENT_ENDPOINTS": ",".join(cluster.endpoints)},
        cwd=cluster.directory,
        capture_output=True,
        text=True,
        check=False,
        timeout=WAIT_SECONDS,
    )
    assert done.returncode == exit_code, done.stderr
    return done


def add_user(program: Path, cluster: MixedCluster, name: str, *paths: str) -> Path:
    """Returns the user's key file."""
    rights = [word for path in paths for word in ("--write", path)]
    run_command(program, cluster, "--keys", "root.key", "--timeout", "30", "user", "add", name, *rights)
    return cluster.directory / f"{name}.key"


def start_client(program: Path, endpoints: str, key_file: Path, *words: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-P", steady_client.__file__, endpoints, str(key_file), *words],
        env={**os.environ, "PYTHONPATH": str(program)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def wait_for_more(client: Client, load: dict[str, subprocess.Popen[str]], count: int = 5) -> None:
    """Until each client has made this many more turns. The last key that it writes has their number."""

    def turns(name: str) -> int:
        assert load[name].poll() is None, load[name].communicate()[1]
        item = client.get(f"/load/{name}")
        return int(item.value) if item else 0

    for name in load:
        goal = turns(name) + count
        wait_for(lambda name=name, goal=goal: turns(name) >= goal, f"turn {goal} of {name}")


def finish(process: subprocess.Popen[str]) -> dict[str, Any]:
    out, err = process.communicate(timeout=WAIT_SECONDS)
    assert process.returncode == 0, err
    found: dict[str, Any] = json.loads(out)
    return found


@pytest.mark.nightly(but_first=True)
@pytest.mark.parametrize("pause_seconds", ["0.03", "0"])  # of the clients, between their turns
def test_nodes_are_replaced_by_those_of_another_version_one_by_one_and_clients_notice_nothing(
    tmp_path: Path, pause_seconds: str
) -> None:
    """Two nodes are upgraded and taken back, and then all are upgraded, on the same data. Nodes of both
    versions lead and follow. The clients keep their leases, and a leader of each version ends others."""
    released = unpack_program(tmp_path / "released")
    with ExitStack() as stack:
        cluster = stack.enter_context(MixedCluster(tmp_path / "nodes", released))
        client = stack.enter_context(
            Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS, keys=cluster.client_keys())
        )
        run_command(released, cluster, "keys", "root", "cluster.key")
        key_files = {name: add_user(released, cluster, name, *PATHS) for name in CLIENTS}
        first = set_up_with_last_release(client, cluster, released)
        archiver = stack.enter_context(archiving(released, cluster))
        load = {
            name: start_client(
                program, ",".join(cluster.endpoints), key_files[name], name, other, pause_seconds
            )
            for program, name, other in ((released, *CLIENTS), (ROOT, *reversed(CLIENTS)))
        }
        for process in load.values():
            stack.callback(process.kill)
        wait_for_more(client, load, 1)
        # When this lease has ended, those of the clients have lasted only because their renewals counted.
        leave_key(client, "/dead/first", steady_client.TTL_SECONDS)
        leader = cluster.wait_for_leader()
        names = sorted(cluster.names, key=lambda name: name != leader)
        for round_number, (program, count) in enumerate(((ROOT, 2), (released, 2), (ROOT, 3))):
            for name in names[:count]:
                assert {cluster.number(each, "rules") for each in names} == {LAST_CLUSTER_VERSION}
                leave_key(client, f"/dead/{round_number}/{name}", DEAD_TTL_SECONDS)
                cluster.replace(name, program)
                client.cluster.move_leader(name)
                wait_for_more(client, load)
                check_metrics(client, cluster)
                if name == leader:  # nodes of both versions run
                    leave_key(client, "/dead/under one leader", DEAD_TTL_SECONDS)
                    check_new_user(program, cluster, f"user{round_number}")
                    await_end(client, cluster, "/dead/under one leader")
            if round_number == 0:
                check_old_backups(client, cluster, released)
        for name in names:
            cluster.wait_for(
                "the raise", lambda each=name: cluster.number(each, "rules") == CLUSTER_VERSION, WAIT_SECONDS
            )
        await_end(client, cluster, "/dead/")
        wait_for_more(client, load)
        client.put("/over", "")
        results = [finish(process) for process in load.values()]
        check_results(client, results)
        check_states(cluster)
        check_settings(client, cluster, first)
        check_archive(client, cluster, archiver)
        check_shared_recipes(client, cluster, released)
        check_way_back(cluster, released)


@pytest.mark.nightly
def test_old_workers_lose_no_job_and_the_archive_restores_moments_before_and_after(tmp_path: Path) -> None:
    """In the changelog's order: a backup, the archiver, the nodes, and then a client. One node is taken back
    before the last is upgraded."""
    released = unpack_program(tmp_path / "released")
    with ExitStack() as stack:
        cluster = stack.enter_context(MixedCluster(tmp_path / "nodes", released))
        client = stack.enter_context(
            Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS, keys=cluster.client_keys())
        )
        run_command(released, cluster, "keys", "root", "cluster.key")
        (cluster.directory / "archive").mkdir()
        client.put("/count", "0")
        workers = {name: stack.enter_context(working(released, cluster, name)) for name in ("a", "b")}
        with archiving(released, cluster):
            wait_for_more(client, workers)
            moments = [archived_moment(client, cluster, LAST_CLUSTER_VERSION)]
            run_command(released, cluster, *ROOT_KEY, "snapshot", "save", "before.backup")
        with archiving(ROOT, cluster):
            for name, program in ("n1", ROOT), ("n2", ROOT), ("n1", released), ("n3", ROOT):
                replace_and_lead(client, cluster, name, program)
                wait_for_more(client, workers)
            moments.append(archived_moment(client, cluster, LAST_CLUSTER_VERSION))
            replace_and_lead(client, cluster, "n1", ROOT)
            cluster.wait_for(
                "the raise", lambda: cluster_versions(cluster) == {CLUSTER_VERSION}, WAIT_SECONDS
            )
            workers["c"] = stack.enter_context(working(ROOT, cluster, "c"))
            wait_for_more(client, workers)
            moments.append(archived_moment(client, cluster, CLUSTER_VERSION))
        client.put("/over", "")
        results = {name: finish(process) for name, process in workers.items()}
        assert [result["release"] for result in results.values()] == [LAST, LAST, __version__]
        check_work(client, {name: result["turns"] for name, result in results.items()})
        check_states(cluster)
    run_command(ROOT, cluster, "snapshot", "verify", "archive")
    for moment in moments:
        check_export(cluster, moment)
        restored = restored_keys(ROOT, cluster, "archive", "--rev", str(moment.revision))
        assert restored == [item for item in moment.items if not item.lease]
    saved = {item.key for item in restored_keys(released, cluster, "before.backup")}
    assert saved >= {item.key for item in moments[0].items if item.key.startswith(b"/done/")}


class Moment(NamedTuple):
    revision: int
    cluster_version: int
    items: list[Any]  # all keys at that revision


def cluster_versions(cluster: MixedCluster) -> set[int]:
    return {cluster.number(name, "rules") for name in cluster.names}


def replace_and_lead(client: Client, cluster: MixedCluster, name: str, program: Path) -> None:
    assert cluster_versions(cluster) == {LAST_CLUSTER_VERSION}
    cluster.replace(name, program)
    status = client.status(cluster.client_endpoints[name])
    assert status.version == (__version__ if program == ROOT else LAST)
    client.cluster.move_leader(name)


def check_work(client: Client, turns: dict[str, int]) -> None:
    """Each job was done once, and no two workers had the shared lock at once."""
    jobs = [f"/done/{name}/{turn}" for name, count in turns.items() for turn in range(count + 1)]
    done = {item.key.decode(): item.version for item in client.prefix("/done/").items}
    assert done == dict.fromkeys(jobs, 1)
    count = client.get("/count")
    assert int(count.value) == count.version - 1 == sum(turns.values())
    assert not client.prefix("/jobs").items and not client.prefix("/locks").items


def check_export(cluster: MixedCluster, moment: Moment) -> None:
    """No lease ends in memory, so this also compares the keys of locks and claims."""
    file = cluster.directory / f"{moment.revision}.backup"
    run_command(ROOT, cluster, "snapshot", "export", "archive", str(file), "--rev", str(moment.revision))
    with reading(file) as reader:
        machine = restored_in_memory(reader, file)
    [found] = protocol.split_results(machine.query([protocol.range_body(b"/", b"0")])[0], 1)
    assert ([*map(tuple, found[4])], machine.cluster_version) == (moment.items, moment.cluster_version)


class LoneNode(KeyedCluster):
    def __init__(self, directory: Path, program: Path) -> None:
        super().__init__(directory, size=1)
        self.program = program

    def program_of(self, name: str) -> Path:
        return self.program


def restored_keys(program: Path, cluster: MixedCluster, *source: str) -> list[Any]:
    """Restores a lone node of this program, and returns the keys without a lease that it serves."""
    copy = LoneNode(cluster.directory / f"copy-{source[-1]}", program)
    place = "--name", "n1", "--data-dir", str(copy.data_directory("n1"))
    members = "--cluster", copy.membership_flags()["--cluster"]
    run_command(program, cluster, "snapshot", "restore", *source, *place, *members)
    with copy, Client(copy.endpoints, timeout_seconds=WAIT_SECONDS, keys=copy.client_keys()) as client:
        return [item for item in client.prefix("/").items if not item.lease]


@contextmanager
def working(program: Path, cluster: MixedCluster, name: str) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [sys.executable, "-P", "-c", WORKER, name],
        env={**os.environ, "PYTHONPATH": str(program), "ASSENT_ENDPOINTS": ",".join(cluster.endpoints)},
        cwd=cluster.directory,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def archived_moment(client: Client, cluster: MixedCluster, cluster_version: int) -> Moment:
    """Returns a moment that the archive has among its changes."""

    def has_reached(revision: int) -> bool:
        spans = read_catalog(Directory(cluster.directory / "archive")).spans
        return bool(spans) and spans[-1].end.revision >= revision

    start = client.put("/moment", "").revision
    cluster.wait_for("the archiver", lambda: has_reached(start), WAIT_SECONDS)
    revision = client.put("/moment", "").revision
    items = client.prefix("/", revision=revision).items
    cluster.wait_for("the moment in the archive", lambda: has_reached(revision), WAIT_SECONDS)
    return Moment(revision, cluster_version, items)


def leave_key(client: Client, key: str, ttl_seconds: float) -> None:
    """As a holder that dies after its put: nobody renews the lease any more."""
    lease = client.lease(ttl_seconds)
    client.put(key, "", lease=lease)
    lease.release()


def await_end(client: Client, cluster: MixedCluster, prefix: str) -> None:
    cluster.wait_for(f"the end of {prefix}", lambda: not client.prefix(prefix).items, WAIT_SECONDS)


def set_up_with_last_release(client: Client, cluster: MixedCluster, released: Path) -> int:
    """Returns a revision that only the kept path will have."""
    for words in (
        ("history", "keep", "/kept", "30d"),
        ("quota", "set", "/kept", "--keys", "1"),
        ("user", "limit", "released", "--leases", "100"),
        ("put", "/kept/a", "first", "-m", "by the last release"),
    ):
        run_command(released, cluster, *ROOT_KEY, *words)
    (cluster.directory / "archive").mkdir()
    first = client.get("/kept/a").mod_revision
    client.put("/kept/a", "second")
    return first


@contextmanager
def archiving(program: Path, cluster: MixedCluster) -> Iterator[subprocess.Popen[bytes]]:
    words = "snapshot", "schedule", "archive", "--continuous", "--every", "10s"
    with subprocess.Popen(
        [sys.executable, "-P", "-m", "kvstore.cli", *ROOT_KEY, *words],
        env={**os.environ, "PYTHONPATH": str(program), "ASSENT_ENDPOINTS": ",".join(cluster.endpoints)},
        cwd=cluster.directory,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def check_settings(client: Client, cluster: MixedCluster, first: int) -> None:
    """What the last release has set up still holds, and its clients have authors."""
    client.lowlevel.run(set_time_steps())
    client.compact(client.put("/kept/a", "third").revision)
    assert client.history.as_of(first, "/kept").get("/kept/a").value == b"first"
    assert client.history.log("/kept").entries[-1].stamp.message == "by the last release"
    assert client.users.limits()["released"].leases == 100
    with pytest.raises(QuotaExceeded):
        client.put("/kept/b", "")
    for name in CLIENTS:
        assert client.history.log(f"/load/{name}", limit=1).entries[0].stamp.user == name


def check_archive(client: Client, cluster: MixedCluster, old_archiver: subprocess.Popen[bytes]) -> None:
    """The archiver of the last release saves the changes after the upgrade, and this one a base, too."""

    def await_newest(base_after: int) -> None:
        Counter(client, "/load/archived").add()
        revision = client.put("/archived", "").revision
        cluster.wait_for(
            "a base backup and a change",
            lambda: (
                (found := read_catalog(Directory(cluster.directory / "archive"))).bases[-1].log_index
                > base_after
                and found.spans[-1].end.revision >= revision
            ),
            WAIT_SECONDS,
        )

    raised = client.status().applied_index
    await_newest(0)
    assert old_archiver.poll() is None
    old_archiver.terminate()
    old_archiver.wait(WAIT_SECONDS)
    with archiving(ROOT, cluster):
        await_newest(raised)
    run_command(ROOT, cluster, *ROOT_KEY, "snapshot", "verify", "archive")
    rebuilt, why_short = Replay(Directory(cluster.directory / "archive")).newest()
    [found] = protocol.split_results(rebuilt.machine.query([protocol.range_body(b"/load/", b"/load0")])[0], 1)
    assert ([*map(tuple, found[4])], why_short) == (client.prefix("/load/").items, "")
    assert rebuilt.machine.cluster_version == CLUSTER_VERSION


def check_old_backups(client: Client, cluster: MixedCluster, released: Path) -> None:
    """Until the raise, that release saves backups and restores them on trial, and this one reads them."""
    (backups := released / "backups").mkdir()
    run_command(released, cluster, *ROOT_KEY, "snapshot", "schedule", str(backups), "--once")
    run_command(released, cluster, *ROOT_KEY, "snapshot", "save", str(released / "backup"))
    with reading(released / "backup") as reader:
        machine = restored_in_memory(reader, released / "backup")
    [found] = protocol.split_results(machine.query([protocol.range_body(b"/load/", b"/load0")])[0], 1)
    assert [*map(tuple, found[4])] == client.prefix("/load/", revision=machine.revision).items
    assert len(machine.users) == len(client.users.list().users)


def check_shared_recipes(client: Client, cluster: MixedCluster, released: Path) -> None:
    limit, queue = RateLimit(client, "/shared/limit", 3, 3600, wait_seconds=0), Queue(client, "/shared/queue")
    queue.put(bytes(1000))
    queue.take().give_back()
    assert limit.acquire() and Counter(client, "/shared/count").add(2) == 2
    with Semaphore(client, "/shared/slots", 2):
        variables = {"PYTHONPATH": str(released), "ASSENT_ENDPOINTS": ",".join(cluster.endpoints)}
        command = [sys.executable, "-P", "-c", OLD_RECIPES]
        subprocess.run(
            command, env=os.environ | variables, cwd=cluster.directory, check=True, timeout=WAIT_SECONDS
        )
    assert [limit.acquire(), limit.acquire(), Counter(client, "/shared/count").add()] == [True, False, 4]
    with queue.take() as job:
        assert job.value == b"old"
    assert not client.prefix("/shared/queue").items


def check_way_back(cluster: MixedCluster, released: Path) -> None:
    """After the raise, the last release refuses the data, and saves no backup that it could not restore."""
    run_command(released, cluster, *ROOT_KEY, "snapshot", "save", str(released / "late"), exit_code=11)
    assert not (released / "late").exists()
    name = cluster.names[0]
    assert cluster.terminate(name, WAIT_SECONDS) == 0
    cluster.programs[name] = released
    cluster.start(name)
    assert cluster._processes.pop(name).wait(WAIT_SECONDS) == 11


def check_metrics(client: Client, cluster: MixedCluster) -> None:
    for name, endpoint in cluster.client_endpoints.items():
        assert client.metrics(endpoint)["peer_reachable"].keys() == {*cluster.names} - {name}


def check_new_user(program: Path, cluster: MixedCluster, name: str) -> None:
    """A user whom either version adds has its rights and no others, with a client of either version."""
    key_file = add_user(program, cluster, name, f"/{name}")
    for each in set(cluster.programs.values()):
        run_command(each, cluster, "--keys", str(key_file), "--timeout", "30", "put", f"/{name}/key", "")
    with Client(keys=key_file, timeout_seconds=WAIT_SECONDS) as user, pytest.raises(PermissionDenied):
        user.put("/load/locked", "0")


def check_results(client: Client, results: list[dict[str, Any]]) -> None:
    wrote = sorted(write for result in results for write in result["wrote"])
    for result in results:
        assert result["saw"] == wrote, "a watch missed an event, or had one twice"
    for key in ("/load/compared", "/load/locked"):
        values = [int(value) for _, written, value in wrote if written == key]
        assert values == list(range(1, len(values) + 1)), f"{key}: an addition was lost, or made twice"
        item = client.get(key)
        assert item and int(item.value) == item.version == len(values)
