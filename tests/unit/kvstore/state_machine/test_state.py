"""The holder of the replicated state."""

from dataclasses import fields

from kvstore.state_machine.history.history import History
from kvstore.state_machine.leases import Leases
from kvstore.state_machine.numbering import Numbering
from kvstore.state_machine.sessions import Sessions
from kvstore.state_machine.state import State
from kvstore.state_machine.users import Users
from kvstore.store.store import Store


def new_state(*numbers):
    users, sessions = Users(), Sessions()
    return State(Store(), users, sessions, Leases(), History(users, sessions), *numbers)


def test_no_part_of_the_old_state_is_left_after_a_restore():
    state, restored = new_state(), new_state(7, Numbering(awaits_bump=True, id_offset=3), 5)
    names = [part.name for part in fields(State)]
    assert not any(getattr(state, name) is getattr(restored, name) for name in names)
    state.take_over(restored)
    assert all(getattr(state, name) is getattr(restored, name) for name in names)
    assert state.sessions.has_reserve and state.sessions.keeps_checksums and state.store.quotas.exempts_keys
