"""A log whose users are changed."""

from typing import Any

from kvstore.base.codes import ADD_USER, GRANT, OK, TREE
from kvstore.protocol.users import User, decode_user, user_body, users_body
from tests.unit.kvstore.state_machine.machine_log import Log

APP = (TREE, b"/app", b"")


class UserLog(Log):
    """A log whose users are changed."""

    def change(self, action: int, name: str, *arguments: int | bytes) -> list[Any]:
        [result] = self.apply(user_body(0, 0, 0, action, name, *arguments))
        found: list[Any] = result
        return found

    def add(self, name: str, *rights: tuple[Any, ...]) -> int:
        """Returns the number of the new user."""
        number = self.change(ADD_USER, name)[2]
        for right in rights:
            assert self.change(GRANT, name, *right)[0] == OK
        return int(number)

    def listed(self, name: str = "") -> list[User]:
        code, _, revision, _, items = self.ask(users_body(name))
        assert (code, revision) == (OK, self.machine.users.revision)
        return [decode_user(item) for item in items]
