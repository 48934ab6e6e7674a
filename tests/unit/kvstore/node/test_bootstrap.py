"""What a node begins with when it has a data directory: from its identity, damaged or not."""

import errno
import logging
from contextlib import AbstractContextManager, closing, nullcontext
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from kvstore.errors import Unreachable
from kvstore.node import find_own_cluster
from kvstore.node.config.settings import NodeSettings, load_settings
from kvstore.node.find_own_cluster import open_directory
from kvstore.node.seeded.run_loop import RunLoop
from kvstore.testing.ports import free_ports
from raft.core.entries import EntryBatch, EntryKind, HardState
from raft.core.ready import Right
from raft.disk.data_directory import DataDirectory, Founding, read_founding
from raft.disk.file_system import OsFiles
from raft.storage import DamagedIdentity, StorageFailed

# A node tries its peer endpoint before it makes a directory, so that one must be free.
MEMBERS = {"n1": f"tcp://127.0.0.1:{free_ports(1)[0]}", "n2": "tcp://127.0.0.1:7102"}
STORAGE = "0011223344556677"


def settings_of(path: Path, *, names_cluster: bool) -> NodeSettings:
    cluster = ",".join(f"{name}={where}" for name, where in MEMBERS.items()) if names_cluster else None
    flags = {"name": "n1", "data_dir": str(path), "peer": MEMBERS["n1"], "cluster": cluster}
    return load_settings(flags, {})


@pytest.mark.parametrize("names_cluster", [True, False])
def test_the_directory_of_another_program_is_refused_by_name(tmp_path: Path, names_cluster: bool) -> None:
    """A program that embeds Raft may give its directory an id that no cluster of the store has."""
    DataDirectory(tmp_path / "data", "orders", "n1").close()
    with pytest.raises(DamagedIdentity, match="cluster_id is 'orders'"):
        open_directory(settings_of(tmp_path / "data", names_cluster=names_cluster), lambda: False)


@pytest.mark.parametrize("refused", ["make_directory", "list_directory", "lock"])
def test_who_may_not_use_the_data_directory_is_told_who_has_to_make_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, refused: str
) -> None:
    """And not that the disk is broken. Root may do everything, so the disk says no here."""

    def refuse(_files: OsFiles, path: Path) -> None:
        raise PermissionError(errno.EACCES, "Permission denied", str(path))

    path = tmp_path / "missing" / "n1"
    monkeypatch.setattr(OsFiles, refused, refuse)
    with pytest.raises(StorageFailed, match="Permission denied") as caught:
        open_directory(settings_of(path, names_cluster=True), lambda: False)
    said = str(caught.value)
    assert str(path) in said and "sudo install -d" in said and "kernel's log" not in said


def test_a_directory_above_that_may_not_be_looked_into_is_left_to_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(path: Path, **_: object) -> None:
        raise PermissionError(errno.EACCES, "Permission denied", str(path))

    monkeypatch.setattr(Path, "stat", refuse)
    assert settings_of(tmp_path / "n1", names_cluster=True).data_dir == tmp_path / "n1"


class Answers:
    """A client of which each endpoint answers what it is given; `asked` grows.

    Time passes only during questions without an answer. Before `connected_at`, nobody answers.
    """

    def __init__(
        self, monkeypatch: pytest.MonkeyPatch, answers: dict[str, str], connected_at: float = 0.0
    ) -> None:
        self.answers = answers
        self.fields: dict[str, dict[str, object]] = {}  # what else a status has, by endpoint
        self.asked: list[str] = []
        self.now = 0.0
        self.connected_at = connected_at
        monkeypatch.setattr(find_own_cluster, "Client", self)
        clock = SimpleNamespace(monotonic=lambda: self.now, sleep=lambda _seconds: None)
        monkeypatch.setattr(find_own_cluster, "time", clock)

    def __call__(self, endpoints: tuple[str, ...], **_: object) -> AbstractContextManager[Answers]:
        assert len(endpoints) == 1, "a client would refuse nodes with another cluster id than the first"
        return nullcontext(self)

    def status(self, endpoint: str) -> SimpleNamespace:
        self.asked.append(endpoint)
        if endpoint not in self.answers or self.now + find_own_cluster.ASK_SECONDS < self.connected_at:
            self.now += find_own_cluster.ASK_SECONDS
            raise Unreachable((endpoint,))
        status = {"node": "n2", "cluster_id": "c1", "peer_endpoint": MEMBERS["n2"], "peers": {}}
        status |= {"member": self.answers[endpoint], "peer_endpoints": {}, "last_index": 1}
        return SimpleNamespace(**status | self.fields.get(endpoint, {}))


def test_who_finds_no_cluster_to_join_says_what_each_endpoint_answers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Once, and then now and then: not each time that it asks."""
    dead, waits = "tcp://127.0.0.1:1", "tcp://127.0.0.1:2"
    cluster = Answers(monkeypatch, {waits: "waiting"})
    flags = {"name": "n1", "data_dir": str(tmp_path / "n1"), "peer": MEMBERS["n1"], "join": f"{dead},{waits}"}
    settings = load_settings(flags, {})
    caplog.set_level(logging.WARNING)
    assert open_directory(settings, lambda: len(cluster.asked) >= 10) is None
    assert [record.getMessage() for record in caplog.records] == [
        f"event=no_cluster_to_join endpoint={dead} reason='no node answered at {dead}'",
        f"event=no_cluster_to_join endpoint={waits} reason='n2 waits to be added itself'",
    ]
    monkeypatch.setattr(find_own_cluster, "WARN_AGAIN_SECONDS", 0.0)
    assert open_directory(settings, lambda: len(cluster.asked) >= 20) is None
    assert len(caplog.records) > 2 + 2


def test_who_joins_a_cluster_far_away_is_not_told_that_there_is_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Over 444 ms, the longest round trip for which a cluster can be set, the first answer took 3.16 s."""
    far = "tcp://127.0.0.1:1"
    Answers(monkeypatch, {far: "voter"}, connected_at=3.16)
    flags = {"name": "n1", "data_dir": str(tmp_path / "n1"), "peer": MEMBERS["n1"], "join": far}
    monkeypatch.setattr(find_own_cluster, "_open", lambda _settings, cluster_id, _members: cluster_id)
    with caplog.at_level(logging.WARNING):
        assert open_directory(load_settings(flags, {}), lambda: False) == "c1"
    assert not caplog.records


def test_who_joins_learns_from_the_first_member_where_the_others_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, other = "tcp://127.0.0.1:1", "tcp://127.0.0.1:2"
    members = {"n2": MEMBERS["n2"], "n3": "tcp://127.0.0.1:7103"}
    cluster = Answers(monkeypatch, {first: "voter", other: "voter"})
    cluster.fields[first] = {"peers": {"n3": other}, "peer_endpoints": members}
    flags = {"name": "n1", "data_dir": str(tmp_path / "n1"), "peer": MEMBERS["n1"], "join": first}
    monkeypatch.setattr(find_own_cluster, "_open", lambda *_: None)
    hosts: dict[str, str] = {}
    open_directory(load_settings(flags, {}), lambda: False, hosts=hosts)
    assert hosts == members
    assert cluster.asked == [first]


@pytest.mark.parametrize(("last_index", "joined"), [(9, "c1"), (0, "e0")])
def test_who_joins_takes_the_id_of_an_empty_founder_only_if_no_member_has_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, last_index: int, joined: str
) -> None:
    empty, other = "tcp://127.0.0.1:1", "tcp://127.0.0.1:2"
    cluster = Answers(monkeypatch, {empty: "voter", other: "voter"})
    cluster.fields = {empty: {"cluster_id": "e0", "last_index": 0}, other: {"last_index": last_index}}
    monkeypatch.setattr(find_own_cluster, "_open", lambda _settings, cluster_id, _members: cluster_id)
    assert open_directory(changed(tmp_path, join=f"{empty},{other}"), lambda: False) == joined


def begun(path: Path, state: str = "empty") -> Founding:
    """Leaves the directory of a node that was once started with a list."""
    with closing(open_directory(settings_of(path, names_cluster=True), lambda: False)) as directory:
        if state == "joined":
            directory.keep_right(Right.JOINED)
        with closing(directory.open_log()) as log:
            log.load()
            if state != "empty":
                log.append(HardState(1, "n2", 0), None)
            if state == "written":
                log.append(None, EntryBatch(1, [(1, EntryKind.NOOP, b"")]))
            log.sync()
        return directory.founding


def changed(path: Path, **flags: object) -> NodeSettings:
    return load_settings({"name": "n1", "data_dir": str(path), "peer": MEMBERS["n1"], **flags}, {})


@pytest.mark.parametrize("state", ["empty", "voted", "joined", "written"])
@pytest.mark.parametrize("now", ["cluster", "join", "seeds", "nothing"])
def test_the_settings_decide_while_a_directory_may_still_found_a_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str, now: str
) -> None:
    before = begun(tmp_path, state)
    Answers(monkeypatch, {"tcp://127.0.0.1:1": "voter"})
    flags = {"cluster": f"n1={MEMBERS['n1']}", "join": "tcp://127.0.0.1:1", "seeds": "127.0.0.1"}
    settings = changed(tmp_path, **{name: flag for name, flag in flags.items() if name == now})
    if now == "seeds":
        with closing(RunLoop(settings, OsFiles(), SimpleNamespace(rng=Random(1)))) as loop:
            directory = loop.open()
    else:
        directory = open_directory(settings, lambda: False)
    if directory is not None:
        directory.close()
    after = read_founding(tmp_path)
    if state in ("joined", "written") or now == "nothing":
        assert after == before
    elif now == "seeds":
        assert after is directory is None
    else:
        assert after.members == settings.cluster
        assert after.cluster_id != before.cluster_id and after.storage_id != before.storage_id


def test_a_founder_that_joins_the_cluster_of_its_list_keeps_its_storage_id(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    before, member = begun(tmp_path, "voted"), "tcp://127.0.0.1:1"
    Answers(monkeypatch, {member: "voter"}).fields[member] = {"cluster_id": before.cluster_id}
    assert open_directory(changed(tmp_path, join=member), lambda: True) is None
    open_directory(changed(tmp_path, join=member), lambda: False).close()
    assert read_founding(tmp_path) == before._replace(members={})
