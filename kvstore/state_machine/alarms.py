"""The causes of alarms that lie in the replicated state. It only reads, and is called each second."""

from collections.abc import Iterator

from kvstore.protocol.member_notes import note_of
from kvstore.protocol.remedies import AlarmCause
from kvstore.state_machine.history.doubtful_times import time_in_words
from kvstore.state_machine.state_machine import StoreMachine
from raft.core.membership import Configuration


def store_causes(machine: StoreMachine, members: Configuration) -> Iterator[AlarmCause]:
    if machine.history.doubts.behind_ms > 0:
        yield AlarmCause(
            "time_doubtful", "", "the cluster's clock is behind the history's time, so times are refused"
        )
    if machine.history.descent.has_unconfirmed_users:
        seconds = max((note_of(address).restored_to for address in members.addresses.values()), default=0)
        moment = f"its state of {time_in_words(1000 * seconds)}" if seconds else "an earlier state"
        lost = "later writes are lost, and users and keys that were removed later work again"
        yield AlarmCause("users_unconfirmed", "", f"the cluster was restored to {moment}: {lost}")
