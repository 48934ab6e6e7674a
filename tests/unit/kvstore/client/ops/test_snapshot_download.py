"""Saving a snapshot: which node is asked, what is believed, and what is left of it when it breaks off."""

import asyncio
import io
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from zlib import crc32

import msgpack
import pytest

from kvstore.backup.backup_file import BackupRefused, reading
from kvstore.client.aio.lowlevel import AsyncLowLevel
from kvstore.client.errors import SnapshotBroken, SnapshotDamaged
from kvstore.client.ops.snapshot import (
    MAX_AHEAD,
    SavedSnapshot,
    save_steps,
    take_steps,
)
from kvstore.client.steps import Begin
from kvstore.errors import (
    AssentError,
    BadFrame,
    DeadlineExceeded,
    NoLeader,
    NotMember,
    Overloaded,
    SnapshotGone,
    Unreachable,
)
from kvstore.protocol.snapshot_requests import (
    SLICE_BYTES,
    Close,
    Open,
    Opened,
    Pending,
    Read,
    Slice,
    SnapshotRequest,
    decode_snapshot_request,
)
from raft.disk.snapshot_files import CHUNK_BYTES
from raft.replication.log_export import LIVE_SECONDS
from raft.replication.snapshot_export import STREAM_SLICE_BYTES
from tests.unit.kvstore.client.snapshot_nodes import CONTENT, A, B, Nodes, cluster_of


def test_slices_have_the_size_of_chunks_everywhere() -> None:
    assert SLICE_BYTES == CHUNK_BYTES == STREAM_SLICE_BYTES


def test_a_snapshot_is_saved_as_a_snapshot_file(tmp_path: Path) -> None:
    nodes, told = Nodes(), list[tuple[int, int]]()
    path = tmp_path / "f"
    with path.open("wb") as file:
        saved = nodes.save(file.write, progress=lambda *how_far: told.append(how_far))
    size = len(CONTENT)
    assert saved == SavedSnapshot("00ff", "n1", 5, 2, 6, 5, size, crc32(CONTENT), path.stat().st_size)
    with reading(path) as reader:
        assert reader.read(0, size) == CONTENT and reader.header.cluster_id == "00ff"
        assert reader.meta == (5, 2, b"{}", size, crc32(CONTENT))
    assert told == [(SLICE_BYTES, size), (2 * SLICE_BYTES, size), (size, size)]
    assert nodes.kinds() == [(A, kind) for kind in ("Open", "Read", "Read", "Read", "Close")]
    assert len({request.nonce for _, request in nodes.asked}) == 1


def test_it_waits_for_the_snapshot_however_long_it_takes() -> None:
    nodes, told = Nodes(), list[tuple[int, int]]()
    left = [Pending(number) for number in range(50)]

    def fault(endpoint: str, request: SnapshotRequest) -> object:
        nodes.seconds += 0.5
        return left.pop(0) if left and isinstance(request, Open) else None

    nodes.fault = fault
    nodes.save(lambda data: None, A, B, progress=lambda *how_far: told.append(how_far))
    assert told[:50] == [(number, 0) for number in range(50)]
    assert {endpoint for endpoint, _ in nodes.asked} == {A}


def stuck_at(nodes: Nodes, stuck: str, written_bytes: int = 7) -> None:
    """This node is asked for a snapshot, and gets no further with it."""

    def fault(endpoint: str, request: SnapshotRequest) -> object:
        assert len(nodes.asked) < 1000, "it waits forever"
        if endpoint != stuck or not isinstance(request, Open):
            return None
        nodes.seconds += 0.5
        return Pending(written_bytes)

    nodes.fault = fault


@pytest.mark.parametrize("written_bytes", [0, 7])
def test_a_node_that_gets_no_further_with_its_snapshot_is_given_up(written_bytes: int) -> None:
    """A follower that was cut off never has all that it is to have; each of its answers was a reason to wait
    for the next one, forever."""
    nodes = Nodes()
    stuck_at(nodes, A, written_bytes)
    with pytest.raises(SnapshotBroken) as caught:
        nodes.save(lambda data: None)
    assert isinstance(caught.value.cause, DeadlineExceeded) and 5.0 <= nodes.seconds < 7.0
    assert nodes.kinds()[-1] == (A, "Close")  # nothing is kept for it


def test_another_node_is_asked_if_the_first_gets_no_further() -> None:
    nodes = Nodes()
    stuck_at(nodes, A)
    written: list[bytes] = []
    nodes.save(written.append, A, B)
    assert nodes.kinds()[-6:] == [(A, "Close"), (B, "Open"), *[(B, "Read")] * 3, (B, "Close")]
    assert len(written) == 4 and nodes.seconds < 7.0


@pytest.mark.parametrize("cause", [Unreachable((A,)), SnapshotGone("full"), DeadlineExceeded("")], ids=repr)
def test_another_node_is_asked_if_the_first_breaks_off_before_it_has_begun(cause: AssentError) -> None:
    """Nothing of its snapshot was written yet."""
    nodes = Nodes()
    answers: list[object] = [Pending(1), cause]
    nodes.fault = lambda endpoint, _: answers.pop(0) if answers and endpoint == A else None
    nodes.save(lambda data: None, A, B)
    assert nodes.kinds()[:4] == [(A, "Open"), (A, "Open"), (A, "Close"), (B, "Open")]


def test_of_a_node_that_gets_no_further_and_one_that_is_gone_the_first_is_told_of() -> None:
    nodes = Nodes()
    stuck_at(nodes, A)
    of_a = nodes.fault
    nodes.fault = lambda endpoint, request: Unreachable((B,)) if endpoint == B else of_a(endpoint, request)
    with pytest.raises(SnapshotBroken) as caught:
        nodes.save(lambda data: None, A, B)
    assert caught.value.endpoint == A


@pytest.mark.parametrize(
    "reason",
    [
        Unreachable((A,)),
        NoLeader(""),
        NotMember(""),
        Overloaded(""),
        DeadlineExceeded(""),
        SnapshotGone("full"),
    ],
    ids=lambda reason: type(reason).__name__,
)
def test_another_node_is_asked_if_the_first_cannot_open_one(reason: AssentError) -> None:
    nodes = Nodes()
    nodes.fault = lambda endpoint, request: reason if endpoint == A else None
    nodes.save(lambda data: None, A, B)
    assert nodes.kinds()[:2] == [(A, "Open"), (B, "Open")] and nodes.seconds < 3.0


def test_nodes_are_asked_until_the_time_is_over_and_the_best_reason_is_told() -> None:
    nodes = Nodes()
    nodes.fault = lambda endpoint, request: NoLeader("none") if endpoint == A else Unreachable((B,))
    with pytest.raises(NoLeader):
        nodes.save(lambda data: None, A, B)
    assert 5.0 <= nodes.seconds < 6.0 and len(nodes.asked) > 10


def test_what_does_not_pass_is_told_at_once() -> None:
    nodes = Nodes()
    nodes.fault = lambda endpoint, request: BadFrame("an older node")
    with pytest.raises(BadFrame):
        nodes.save(lambda data: None, A, B)
    assert len(nodes.asked) == 1


@pytest.mark.parametrize("cause", [Unreachable((A,)), SnapshotGone(""), DeadlineExceeded("")], ids=repr)
def test_a_node_that_ceases_to_answer_is_not_made_up_for_by_another(
    tmp_path: Path, cause: AssentError
) -> None:
    """What another node has is another snapshot."""
    nodes = Nodes()

    def fault(endpoint: str, request: SnapshotRequest) -> object:
        return cause if isinstance(request, Read) and request.offset else None

    nodes.fault = fault
    written: list[bytes] = []
    with pytest.raises(SnapshotBroken) as caught:
        nodes.save(written.append, A, B)
    assert (caught.value.read_bytes, caught.value.size_bytes) == (SLICE_BYTES, len(CONTENT))
    assert caught.value.cause is cause and f"{A} broke off after" in str(caught.value)
    assert {endpoint for endpoint, _ in nodes.asked} == {A}


def test_a_reader_among_many_waits_for_its_turn() -> None:
    nodes = Nodes()
    refusals = [Overloaded("")] * 3
    nodes.fault = lambda _, request: refusals.pop() if refusals and isinstance(request, Read) else None
    nodes.save(lambda data: None)
    nodes.fault = lambda _, request: Overloaded("") if isinstance(request, Read) else None
    with pytest.raises(SnapshotBroken):
        nodes.save(lambda data: None)


class FarNode(Nodes):
    """A node at the end of a link. Its slices leave one after the other. Time is that of the link alone."""

    def __init__(self, slices: int, round_trip: float, slice_seconds: float, most_waiting: int = 64) -> None:
        super().__init__(CONTENT[:SLICE_BYTES] + bytes((slices - 1) * SLICE_BYTES))
        self.round_trip = round_trip
        self.slice_seconds = slice_seconds
        self.most_waiting = most_waiting
        self.begins: list[float] = []  # when each slice begins to leave
        self.on_the_way = self.most_on_the_way = self.refused = 0

    def ask(self, one: Begin) -> Callable[[], Any]:
        request = decode_snapshot_request(one.call.body)
        came_at = self.seconds + self.round_trip / 2
        left_at, is_refused = came_at, False
        if isinstance(request, Read):
            is_refused = sum(begins > came_at for begins in self.begins) >= self.most_waiting
            self.refused += is_refused
            if not is_refused:
                begins = max(came_at, self.begins[-1] + self.slice_seconds if self.begins else 0.0)
                self.begins.append(begins)
                left_at = begins + self.slice_seconds
        self.on_the_way += 1
        self.most_on_the_way = max(self.most_on_the_way, self.on_the_way)

        def answer() -> Any:
            self.on_the_way -= 1
            self.seconds = max(self.seconds, left_at + self.round_trip / 2)
            if is_refused:
                raise Overloaded("")
            if self.seconds - (came_at - self.round_trip / 2) > one.timeout_seconds:
                raise DeadlineExceeded("")
            return self.answer(one.endpoint, request)

        return answer


@pytest.mark.nightly
@pytest.mark.parametrize("round_trip", [0.0005, 0.035, 0.125])
def test_slices_come_as_fast_as_the_node_sends_them_however_far_it_is(round_trip: float) -> None:
    """Each slice took a round trip."""
    node = FarNode(800, round_trip, 0.004)
    written: list[bytes] = []
    node.save(written.append)
    assert len(written) == 801 and node.refused == 0
    assert node.seconds < 800 * 0.004 + 25 * round_trip + 0.1
    assert node.most_on_the_way <= MAX_AHEAD


@pytest.mark.nightly
@pytest.mark.parametrize("round_trip", [0.0005, 0.035, 0.125])
def test_a_node_that_holds_few_questions_is_asked_several_at_a_time_too(round_trip: float) -> None:
    """One of version 0.1 holds four, and refuses more."""
    node = FarNode(800, round_trip, 0.004, most_waiting=4)
    node.save(lambda data: None)
    assert node.seconds < 2 * 800 * 0.004 and node.refused < 80


@pytest.mark.parametrize("slice_seconds", [0.4, 1.2, 4.0])
def test_few_slices_are_on_their_way_over_a_slow_link(slice_seconds: float) -> None:
    """Each would wait for those before it, and be too late for its timeout."""
    node = FarNode(30, 0.05, slice_seconds)
    node.save(lambda data: None)
    assert node.most_on_the_way <= 4


def test_fewer_slices_are_asked_for_when_the_link_becomes_slower() -> None:
    node = FarNode(400, 0.125, 0.004)
    asked_late: list[int] = []

    def progress(done_bytes: int, _: int) -> None:
        if done_bytes > 300 * SLICE_BYTES:
            node.slice_seconds = 0.1
        if done_bytes > 370 * SLICE_BYTES:
            asked_late.append(node.on_the_way)

    node.save(lambda data: None, progress=progress)
    assert node.most_on_the_way > 20 and max(asked_late) <= 8


def test_a_snapshot_that_is_only_taken_is_not_read() -> None:
    node = Nodes()
    node.run(take_steps(A, timeout_seconds=5.0, now=lambda: node.seconds))
    assert node.kinds() == [(A, "Open"), (A, "Close")]


DATA = CONTENT[:SLICE_BYTES]


@pytest.mark.parametrize(
    "piece",
    [
        Slice(0, crc32(DATA) ^ 1, DATA),
        Slice(1, crc32(DATA), DATA),
        Slice(0, crc32(DATA[:-1]), DATA[:-1]),
        Slice(0, 0, b""),
        Slice(0, crc32(b"!" + DATA[1:]), b"!" + DATA[1:]),
        Slice(0, crc32(DATA[:-1] + b"!"), DATA[:-1] + b"!"),
    ],
    ids=["checksum", "offset", "short", "empty", "content", "whole"],
)
def test_what_is_not_what_the_node_said_is_not_believed(tmp_path: Path, piece: Slice) -> None:
    nodes = Nodes()
    nodes.fault = lambda _, request: piece if isinstance(request, Read) and not request.offset else None
    with pytest.raises(SnapshotDamaged):
        nodes.save(lambda data: None)


def test_content_of_no_store_is_not_believed() -> None:
    with pytest.raises(SnapshotDamaged):
        Nodes(msgpack.packb(["another state machine"])).save(lambda data: None)
    with pytest.raises(SnapshotDamaged):
        Nodes(b"").save(lambda data: None)


def test_a_lost_answer_to_close_is_no_failure() -> None:
    nodes = Nodes()
    nodes.fault = lambda _, request: DeadlineExceeded("") if isinstance(request, Close) else None
    assert nodes.save(lambda data: None).revision == 6


def test_a_path_has_a_whole_file_or_none(tmp_path: Path) -> None:
    nodes = Nodes()
    cluster = cluster_of(nodes)
    nodes.fault = lambda _, request: Unreachable((A,)) if isinstance(request, Read) else None
    with pytest.raises(SnapshotBroken):
        cluster.save_snapshot(tmp_path / "f")
    assert list(tmp_path.iterdir()) == []
    nodes.fault = lambda endpoint, request: None
    saved = cluster.save_snapshot(str(tmp_path / "f"))
    assert [path.name for path in tmp_path.iterdir()] == ["f"]
    assert (tmp_path / "f").stat().st_size == saved.file_bytes
    asked = len(nodes.asked)
    with pytest.raises(BackupRefused):
        cluster.save_snapshot(tmp_path / "f")
    assert len(nodes.asked) == asked  # refused before anybody was asked
    buffer = io.BytesIO()
    cluster.save_snapshot(buffer, endpoint=B)
    assert buffer.getvalue() == (tmp_path / "f").read_bytes()
    assert {endpoint for endpoint, _ in nodes.asked[asked:]} == {B}


def test_the_asyncio_client_takes_the_same_steps() -> None:
    nodes = Nodes()
    refusals = [Overloaded("")]
    nodes.fault = lambda _, request: refusals.pop() if refusals and isinstance(request, Read) else None

    def ask(*one: Any) -> asyncio.Future[Any]:
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        try:
            future.set_result(nodes.ask(Begin(*one))())
        except AssentError as error:
            future.set_exception(error)
        return future

    async def main() -> SavedSnapshot:
        steps = save_steps(
            (A,), lambda data: None, timeout_seconds=5.0, now=lambda: nodes.seconds, on_progress=None
        )
        return await AsyncLowLevel(SimpleNamespace(_ask_node=ask)).run(steps)

    assert asyncio.run(main()).keys == 5


@pytest.mark.parametrize("error", [NoLeader("no leader is known"), DeadlineExceeded("no answer came")])
def test_without_a_majority_the_error_names_the_way_that_works(error: AssentError) -> None:
    nodes = Nodes()
    nodes.fault = lambda endpoint, request: error
    with pytest.raises(type(error), match="assent snapshot salvage"):
        nodes.save(lambda data: None)


def test_a_purge_outwaits_the_log_that_is_held_for_an_archiver_that_has_stopped() -> None:
    nodes, opened = Nodes(), Opened("n1", "00ff", 5, 2, 1, 0, b"{}")

    def held(endpoint: str, request: SnapshotRequest) -> object:
        nodes.wait(1)
        return Pending(0) if nodes.seconds < LIVE_SECONDS else opened

    nodes.fault = held
    assert nodes.run(take_steps(A, timeout_seconds=5, now=lambda: nodes.seconds, purge=True)).log_index == 5


def test_a_last_attempt_without_time_does_not_hide_a_lack_of_room() -> None:
    now = 0.0
    steps = take_steps("tcp://127.0.0.1:1", timeout_seconds=1, now=lambda: now)
    next(steps)
    steps.throw(SnapshotGone("no room"))
    next(steps)
    now = 1.0
    with pytest.raises(SnapshotGone, match="no room"):
        steps.throw(DeadlineExceeded("late"))


def test_nodes_that_all_answer_late_get_more_time() -> None:
    class SlowNodes(Nodes):
        def ask(self, one: Begin) -> Callable[[], Any]:
            self.fault = lambda *_: DeadlineExceeded("") if one.timeout_seconds < 3.0 else None
            return super().ask(one)

    nodes, sink = SlowNodes(), io.BytesIO()
    steps = save_steps((A, B), sink.write, timeout_seconds=15.0, now=lambda: nodes.seconds, on_progress=None)
    assert nodes.run(steps).revision == 6
    assert [endpoint for endpoint, _ in nodes.asked[:3]] == [A, B, A]


def test_slow_nodes_get_more_time_although_another_one_is_down() -> None:
    class SlowNodes(Nodes):
        def ask(self, one: Begin) -> Callable[[], Any]:
            late = DeadlineExceeded("") if one.timeout_seconds < 3.0 else None
            self.fault = lambda endpoint, _: late if endpoint in (A, B) else Unreachable((endpoint,))
            return super().ask(one)

    nodes, endpoints = SlowNodes(), ("tcp://127.0.0.1:3", A, B)
    steps = save_steps(endpoints, len, timeout_seconds=15.0, now=lambda: nodes.seconds, on_progress=None)
    assert nodes.run(steps).revision == 6
