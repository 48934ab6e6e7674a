"""Requests that are new in version 0.3: waits until the cluster takes them, or names the members in the way.

May know: calls, steps and the status of nodes. The leader switches the new rules on when it first refuses a
command that needs them, which takes less than a second.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from kvstore.client.ops.call import Call
from kvstore.client.ops.kv import status_call
from kvstore.client.results import NodeStatus
from kvstore.client.steps import Begin, Finish, Sleep, Steps
from kvstore.errors import AssentError, BadRequest, UpgradeNeeded

_PAUSE_SECONDS: Final = 0.1
_ATTEMPTS: Final = 15  # between two looks at the members
_LOOKS: Final = 3
_STATUS_SECONDS: Final = 1.0
_ANSWERS_OF_OLD_NODES: Final = ("unknown operation", "no such change of a user")


def once_upgraded(make_call: Callable[[], Call]) -> Steps[Any]:
    """Returns the result of the call. Raises UpgradeNeeded."""
    silent: list[str] = []
    for _ in range(_LOOKS):
        for _ in range(_ATTEMPTS):
            try:
                return (yield make_call())
            except UpgradeNeeded:
                yield Sleep(_PAUSE_SECONDS)
            except BadRequest as error:
                if not is_from_old_node(error):
                    raise
                break
        outdated, silent = yield from _obstacles()
        if outdated:
            raise _refusal(outdated + silent)
    raise _refusal(silent or ["the leader has not confirmed that yet: try again"])


def is_from_old_node(error: BadRequest) -> bool:
    return error.message.startswith(_ANSWERS_OF_OLD_NODES)


def _refusal(reasons: list[str]) -> UpgradeNeeded:
    return UpgradeNeeded(f"this needs version 0.3 on all members, and {'; '.join(reasons)}")


def _obstacles() -> Steps[tuple[list[str], list[str]]]:
    """Returns a sentence for each member that is too old, and for each that does not answer."""
    own: NodeStatus = yield status_call()
    endpoints = {**own.peers, own.node: own.client_endpoint}
    begun = {}
    for name in sorted(own.members.keys() & endpoints.keys()):
        begun[name] = yield Begin(endpoints[name], status_call(), _STATUS_SECONDS)
    outdated, silent = [], []
    for name in sorted(own.members):
        try:
            status: NodeStatus | None = (yield Finish(begun[name])) if name in begun else None
        except AssentError:
            status = None
        if status is None:
            silent.append(f"{name} does not answer: start it first, or remove it from the cluster")
        elif not status.rules:
            outdated.append(f"{name} has an older one: upgrade it first")
    return outdated, silent
