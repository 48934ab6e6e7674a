"""The frame filter: which headers are let in, and what is counted of the others."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from actors import Address, Counters, MalformedFrame, ManualClock
from actors.frame_admission import MAX_RUNS, MAX_STRANGERS, SILENCE_SECONDS, FrameFilter, HeaderWriter
from actors.frame_header import HEADER_VERSION, Header, decode_prefix, encode_prefix

HERE = Address("n1", "replication")
NAMES = st.text(st.characters(codec="utf-8"), min_size=1, max_size=40)


class Runs:
    """The filter of node n1 with peer n2, and writers of headers for any number of runs of n2."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.counters = Counters(self.clock)
        self.filter = FrameFilter("n1", 7, self.counters)
        self.filter.allow("n2")
        self._writers: dict[int, HeaderWriter] = {}

    def header(self, incarnation: int, is_express: bool = False) -> bytes:
        writer = self._writers.setdefault(incarnation, HeaderWriter("n2", 7, incarnation))
        return writer.header("replication", HERE, is_express)

    def admits(self, header: bytes) -> bool:
        return self.filter.admit(header, self.clock.now()) is not None


WORDS = st.integers(0, 2**64 - 1)


@given(WORDS, WORDS, WORDS, NAMES, NAMES, NAMES, NAMES)
def test_a_header_comes_back(
    cluster_id: int, incarnation: int, storage_id: int, a: str, b: str, c: str, d: str
) -> None:
    header = Header(cluster_id, incarnation, Address(a, b), Address(c, d), storage_id)
    assert decode_prefix(encode_prefix(header)) == header


@pytest.mark.parametrize("label", ["", "-,b,0"])
@pytest.mark.parametrize("actor", ["\0", "\0a", "a\0"])
def test_a_zero_byte_in_a_name_begins_no_label(actor: str, label: str) -> None:
    header = Header(1, 2, Address("n2", actor), HERE, 3, label)
    assert decode_prefix(encode_prefix(header)) == header


@given(st.binary(max_size=100))
def test_any_bytes_give_a_header_or_malformed_frame(noise: bytes) -> None:
    for prefix in (noise, b"AP" + bytes([HEADER_VERSION]) + noise):
        try:
            assert encode_prefix(decode_prefix(prefix)) == prefix
        except MalformedFrame:
            pass


def test_frames_are_let_in_once_and_in_order() -> None:
    """What is doubled or overtaken on the way is not received again."""
    runs = Runs()
    first, second, third = (runs.header(1) for _ in range(3))
    assert runs.admits(first)
    assert not runs.admits(first)
    assert runs.admits(third)  # a gap is no reason to refuse
    assert not runs.admits(second)
    assert runs.counters["peer_stale_sequence"] == 2


def test_express_frames_have_an_order_of_their_own() -> None:
    """They have a connection of their own, and overtake the others."""
    runs = Runs()
    others, express = [[runs.header(1, kind) for _ in range(3)] for kind in (False, True)]
    assert all(map(runs.admits, [others[0], express[0], express[2], others[1], others[2]]))
    assert not any(map(runs.admits, [express[1], express[2], others[0]]))


def test_frames_of_a_former_life_are_refused() -> None:
    """The old process's frames, still in a queue, mix with those of the new one."""
    runs = Runs()
    assert runs.admits(runs.header(1))
    left_over = runs.header(1)
    assert runs.admits(runs.header(2))
    assert not runs.admits(left_over)
    assert runs.admits(runs.header(2))
    assert runs.counters["peer_stale_incarnation"] == 1


def test_a_life_first_seen_before_a_former_one_is_heard_again_after_a_silence() -> None:
    """Whoever restarts may meet the new run first and the old one's left-overs after it."""
    runs = Runs()
    assert runs.admits(runs.header(2))
    assert runs.admits(runs.header(1))  # taken for the newer one, as nothing tells them apart
    assert not runs.admits(runs.header(2))
    runs.clock.advance(SILENCE_SECONDS)
    assert runs.admits(runs.header(2))
    assert not runs.admits(runs.header(1))


def test_a_life_heard_again_goes_on_with_its_sequence() -> None:
    runs = Runs()
    doubled = runs.header(1)
    assert runs.admits(doubled)
    assert runs.admits(runs.header(2))
    runs.clock.advance(SILENCE_SECONDS)
    assert not runs.admits(doubled)
    assert runs.counters["peer_stale_sequence"] == 1


def test_what_is_remembered_is_bounded() -> None:
    runs = Runs()
    for incarnation in range(10 * MAX_RUNS):
        assert runs.admits(runs.header(incarnation))
    assert len(runs.filter._sources["n2"].runs) == MAX_RUNS
    for number in range(5000):
        runs.filter.admit(HeaderWriter("n2", 7, 1).header(f"actor{number}", HERE), 0.0)
    assert len(runs.filter._known) <= 4096


@pytest.mark.parametrize(
    ("writer", "destination", "reason"),
    [
        (HeaderWriter("n2", 8, 1), HERE, "peer_wrong_cluster"),
        (HeaderWriter("n3", 7, 1), HERE, "peer_unknown_source"),
        (HeaderWriter("n1", 7, 1), HERE, "peer_unknown_source"),
        (HeaderWriter("n2", 7, 1), Address("n3", "replication"), "peer_wrong_destination"),
    ],
)
def test_a_stranger_is_refused_with_a_reason(writer: HeaderWriter, destination: Address, reason: str) -> None:
    """Another cluster's node, or one that is not configured, is counted under what is wrong."""
    runs = Runs()
    assert not runs.admits(writer.header("replication", destination))
    assert runs.counters == {reason: 1}


def test_another_version_is_refused_with_a_reason() -> None:
    runs = Runs()
    header = bytearray(runs.header(1))
    header[2] += 1
    assert not runs.admits(bytes(header))
    assert runs.counters == {"peer_wrong_version": 1}


@pytest.mark.parametrize("header", [b"", b"AP", b"XX" + bytes(40), bytes(9 << 20)])
def test_a_header_that_is_none_is_refused(header: bytes) -> None:
    runs = Runs()
    assert not runs.admits(header)
    assert runs.counters == {"peer_malformed_header": 1}


def test_a_cut_header_is_refused() -> None:
    runs = Runs()
    whole = runs.header(1)
    for length in range(len(whole)):
        assert not runs.admits(whole[:length])
    assert runs.admits(whole)


def test_a_peer_taken_from_the_configuration_is_refused() -> None:
    runs = Runs()
    assert runs.admits(runs.header(1))
    runs.filter.refuse("n2")
    assert not runs.admits(runs.header(1))
    assert runs.counters == {"peer_unknown_source": 1}


def test_a_peer_that_lost_its_data_directory_is_refused_and_the_one_that_has_it_is_not() -> None:
    """Whatever was heard first, or was told with `allow`, is what its name stands for."""
    runs = Runs()
    kept, wiped = HeaderWriter("n2", 7, 1, storage_id=11), HeaderWriter("n2", 7, 2, storage_id=12)
    assert runs.filter.storage_of("n2") == 0
    assert runs.admits(kept.header("replication", HERE))
    assert runs.filter.storage_of("n2") == 11
    assert not runs.admits(wiped.header("replication", HERE))
    assert runs.admits(kept.header("replication", HERE))
    assert runs.filter.turned_away is not None and runs.filter.turned_away.storage_id == 12
    runs.filter.allow("n2", 12)  # the cluster knows better than what was heard first
    runs.clock.advance(2 * SILENCE_SECONDS)
    assert runs.admits(wiped.header("replication", HERE))
    assert not runs.admits(kept.header("replication", HERE))
    assert runs.counters == {"peer_other_storage": 2}


def test_strangers_are_bounded_and_one_that_becomes_a_peer_stays_what_it_was() -> None:
    frame_filter = FrameFilter("n1", 7, Counters(ManualClock()), welcomes_strangers=True)
    writer = HeaderWriter("n0", 7, 1, storage_id=5)
    assert frame_filter.admit(writer.header("gateway", HERE), 0.0) is not None
    frame_filter.allow("n0")
    assert frame_filter.storage_of("n0") == 5
    for number in range(3 * MAX_STRANGERS):
        assert frame_filter.admit(HeaderWriter(f"x{number}", 7, 1).header("gateway", HERE), 0.0) is not None
    assert len(frame_filter._strangers) == MAX_STRANGERS
    assert frame_filter.admit(writer.header("gateway", HERE), 0.0) is not None


def test_losses_are_logged_at_most_once_in_an_interval(caplog: pytest.LogCaptureFixture) -> None:
    runs = Runs()
    for _ in range(1000):
        runs.admits(b"noise")
    runs.clock.advance(60.0)
    runs.admits(b"noise")
    assert [record.getMessage().split(" reason")[0] for record in caplog.records] == [
        "event=peer_malformed_header count=1 since_last=1",
        "event=peer_malformed_header count=1001 since_last=1000",
    ]


def test_a_sender_keeps_the_storage_id_of_its_frame_when_another_one_is_let_in() -> None:
    runs, senders = Runs(), []
    for storage_id in (5, 6):
        runs.filter.allow("n2", storage_id)
        header = HeaderWriter("n2", 7, storage_id, storage_id).header("replication", HERE)
        senders.append(runs.filter.admit(header, 0.0).source)
    assert [sender.storage_id for sender in senders] == [5, 6]
    assert senders[0] == Address("n2", "replication")


def test_the_link_of_a_call_is_logged_without_its_nul_byte(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    Runs().counters.report_unreachable("\0tcp://n2:7101")
    assert "peer=tcp://n2:7101" in caplog.text
