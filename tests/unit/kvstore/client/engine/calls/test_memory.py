"""What a client keeps of calls that have ended: next to nothing, however long others wait."""

import gc
import socket
import weakref
from collections.abc import Callable, Iterator
from contextlib import closing, suppress

import pytest

from kvstore import errors
from kvstore.client import Client
from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import status_call
from kvstore.protocol import OK
from tests.unit.kvstore.client.fake_wire import Desk, endpoint_of

CALLS = 1000
FEW = 100


def kept(desk: Desk, ask: Callable[[], Call]) -> int:
    """How many calls are still there after many, one after the other, have ended."""
    calls = []
    for _ in range(CALLS):
        calls.append(weakref.ref(ask()))
        desk.pass_time(0.002)
        desk.finished.clear()
    return sum(call() is not None for call in calls)


def test_calls_that_ended_do_not_pile_up_while_the_cluster_is_away() -> None:
    """Each kept its error, with the frames of who had asked and the value that was to be put."""
    desk = Desk()
    assert kept(desk, lambda: desk.put(seconds=0.001)) < FEW


def test_questions_to_a_node_that_never_answers_do_not_pile_up() -> None:
    desk = Desk()

    def ask() -> Call:
        call = status_call()
        call.pinned = desk.core.links.pin(endpoint_of("b"))
        return desk.submit(call, 0.001)

    assert kept(desk, ask) < FEW


def test_answers_do_not_stay_because_an_earlier_call_is_open() -> None:
    """A thousand answers of a megabyte stayed beside one question that nobody answered."""
    desk = Desk().started()
    desk.get(seconds=60.0)
    desk.flush()
    desk.take_one()

    def ask() -> Call:
        call = desk.get(seconds=90.0)
        desk.flush()
        desk.reply(desk.take_one(), [OK, 2, 0, False, []])
        return call

    assert kept(desk, ask) == 0


class InHand:
    """What a caller has while it asks."""


@pytest.fixture
def nobody() -> Iterator[str]:
    """The endpoint of a socket that takes connections and says nothing."""
    with closing(socket.create_server(("127.0.0.1", 0))) as listener:
        yield f"tcp://127.0.0.1:{listener.getsockname()[1]}"


def test_an_error_that_was_raised_does_not_keep_what_its_caller_had(nobody: str) -> None:
    """It held the frames of the caller, and they the call that held the error: 1 MiB for each failed put."""
    kept = []

    def fail(client: Client) -> None:
        in_hand = InHand()
        kept.append(weakref.ref(in_hand))
        with suppress(errors.Unreachable):
            client.put("/a", "1", timeout_seconds=0.001)

    with Client(nobody) as client:
        gc.disable()
        try:
            for _ in range(5):
                fail(client)
        finally:
            gc.enable()
        assert [in_hand() for in_hand in kept] == [None] * 5
