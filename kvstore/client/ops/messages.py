"""`message=` of writes: the few words that the history shows beside the author.

May know: calls and steps. A write without a message never comes here.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from kvstore.base.codes import MAX_MESSAGE_BYTES, WRITE
from kvstore.client.arguments import wrong
from kvstore.client.ops.call import Call, each_call
from kvstore.client.ops.upgrades import once_upgraded
from kvstore.client.steps import Finish, Steps
from kvstore.errors import TooLarge, UpgradeNeeded
from kvstore.protocol.history import with_message


def check_message(message: str) -> None:
    if not isinstance(message, str):
        raise TypeError(wrong("message", message, "str"))
    if (size_bytes := len(message.encode())) > MAX_MESSAGE_BYTES:
        raise TooLarge(f"the message has {size_bytes} bytes, more than {MAX_MESSAGE_BYTES}")


def noted(call: Call, message: str) -> Call:
    """Returns a new call that makes the same write with a message."""
    check_message(message)
    assert call.encode is not None, f"a call of kind {call.kind} is no write in a session"
    copy = Call(WRITE, call.decode, call.size_bytes + MAX_MESSAGE_BYTES)
    copy.encode = partial(_encode, call.encode, message)
    copy.key, copy.argument, copy.flags = call.key, call.argument, call.flags
    return copy


def _encode(encode: Callable[..., bytes], message: str, *fields: Any, flags: int) -> bytes:
    return with_message(encode(*fields, flags=flags), message)


def noted_steps(call: Call, message: str, begun: Any = None) -> Steps[Any]:
    """Makes a write with a message. `begun` is the future of its first attempt, if that is on its way."""
    if begun is not None:
        with suppress(UpgradeNeeded):
            return (yield Finish(begun))
    return (yield from once_upgraded(partial(noted, call, message)))


def noting[Result](steps: Steps[Result], message: str) -> Steps[Result]:
    """Returns the same steps, with the message on each of their writes."""
    if not message:
        return steps
    check_message(message)
    return each_call(steps, partial(_noted_if_write, message))


def _noted_if_write(message: str, call: Call) -> Steps[Any]:
    return (yield from noted_steps(call, message)) if call.kind == WRITE else (yield call)
