"""What users may do, as the plain model has it: all that a command demands is looked for, one by one.

Knows the numbers of the protocol. Commands and reads come as lists, nested transactions in them, too.
"""

from collections.abc import Iterator
from typing import Any

from kvstore.base import codes
from kvstore.base.codes import OPERATES, READS, WRITES
from tests.unit.kvstore.state_machine.plain_transaction import is_in

ADMINISTER, OPERATE, LEASE, LEASE_END = "administer", "operate", "lease", "end of a lease"
# ADMINISTER, OPERATE, (LEASE or LEASE_END, id), or (READS or WRITES, key, range_end)
Demand = tuple[Any, ...]
ALL = (b"\x00", b"\x00")
OF_OPERATORS = {
    codes.COMPACT,
    codes.LEASE_LIST,
    codes.KEEP_HISTORY,
    codes.PURGE_HISTORY,
}


class PlainUser:
    """Owned by the model."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.rights: dict[tuple[int, bytes, bytes], int] = {}  # by scope, key and range_end: what is allowed
        self.includes: set[str] = set()
        self.keys: dict[bytes, tuple[int, bytes]] = {}  # by label: number and public key


def demands(operation: int, *arguments: Any) -> Iterator[Demand]:
    """All of these are needed. Whatever is not here is anybody's."""
    if operation == codes.PUT:
        key, _, lease, flags = arguments
        yield WRITES, key, b""
        if flags & codes.PREV_KV:
            yield READS, key, b""
        if lease:
            yield LEASE, lease
    elif operation == codes.DELETE:
        yield WRITES, *arguments[:2]
        if arguments[2] & codes.PREV_KV:
            yield READS, *arguments[:2]
    elif operation == codes.RANGE:
        yield READS, *arguments[:2]
    elif operation == codes.CHILDREN:
        names = arguments[0].strip(b"/")
        path = b"/" + names if names else b""
        yield READS, path + b"/", path + b"0"
    elif operation in (codes.TXN, codes.READ_TXN):
        compares, then, otherwise = arguments
        for compare in compares:
            yield READS, *compare[2:4]
        for each in [*then, *otherwise]:
            yield from demands(*each)
    elif operation == codes.LEASE_REVOKE:
        yield LEASE_END, arguments[0]
    elif operation in (codes.LEASE_KEEPALIVE, codes.LEASE_TIME_TO_LIVE):
        for lease in arguments if operation == codes.LEASE_KEEPALIVE else arguments[:1]:
            yield LEASE, lease
    elif operation == codes.STAMPS:
        for key in arguments[::2]:
            yield READS, key, b""
    elif operation == codes.FROM_KEPT:
        yield from demands(*arguments)
    elif operation in OF_OPERATORS:
        yield (OPERATE,)
    elif operation == codes.CHANGE_USER:
        yield (ADMINISTER,)


class PlainUsers:
    """Owned by the model."""

    def __init__(self) -> None:
        self.by_name: dict[str, PlainUser] = {}
        self.were_there = False

    def user_of(self, number: int) -> PlainUser | None:
        for user in self.by_name.values():
            if number == user.number or any(number == known for known, _ in user.keys.values()):
                return user
        return None

    def numbers(self) -> list[int]:
        keys = [number for user in self.by_name.values() for number, _ in user.keys.values()]
        return [*(user.number for user in self.by_name.values()), *keys]

    def granted(self, user: PlainUser) -> list[tuple[int, tuple[int, bytes, bytes]]]:
        names = {name for name, known in self.by_name.items() if known is user}
        while True:
            more = names.union(*(self.by_name[name].includes for name in names))
            if more == names:
                break
            names = more
        return [(allows, place) for name in names for place, allows in self.by_name[name].rights.items()]

    def may_all(self, user: PlainUser) -> bool:
        return any(allows & codes.ADMINISTERS for allows, _ in self.granted(user))

    def may_operate(self, user: PlainUser) -> bool:
        return self.may_all(user) or any(allows & OPERATES for allows, _ in self.granted(user))

    def has(self, user: PlainUser, allows: int, key: bytes, range_end: bytes) -> bool:
        """A gap can only begin where the range begins, or where something that is granted ends."""
        spans: list[tuple[bytes, bytes]] = [ALL] if self.may_all(user) else []
        for granted, (scope, *span) in self.granted(user):
            if granted & allows and scope == codes.TREE:
                spans += [(span[0], b""), (span[0] + b"/", span[0] + b"0")]
            elif granted & allows:
                spans.append((span[0], span[1]))
        ends = [end or begin + b"\x00" for begin, end in spans if end != b"\x00"]
        points = [point for point in (key, *ends) if is_in(point, key, range_end)]
        return all(any(is_in(point, *span) for span in spans) for point in points)

    # -- changes ---------------------------------------------------------------------------------------

    def change(self, index: int, action: int, name: str, *arguments: Any) -> tuple[int, int] | int:
        """Returns the number and whether anything changed, or the code of a refusal."""
        user = self.by_name.get(name)
        if action == codes.ADD_USER:
            if user is not None:
                return codes.USER_EXISTS
            self.by_name[name], self.were_there = PlainUser(index), True
            return index, 1
        if user is None:
            return codes.USER_NOT_FOUND
        if action == codes.REMOVE_USER:
            del self.by_name[name]
            for other in self.by_name.values():
                other.includes.discard(name)
            return user.number, 1
        if action in (codes.ADD_KEY, codes.REMOVE_KEY):
            return self._change_key(user, index, *arguments)
        before = dict(user.rights), set(user.includes)
        if action in (codes.GRANT, codes.REVOKE):
            bits, *place = arguments
            allows = user.rights.pop(tuple(place), 0)
            allows = allows | bits if action == codes.GRANT else allows & ~bits
            if allows:
                user.rights[tuple(place)] = allows  # type: ignore[index]
        elif action == codes.INCLUDE:
            if arguments[0].decode() not in self.by_name:
                return codes.USER_NOT_FOUND
            user.includes.add(arguments[0].decode())
        else:
            user.includes.discard(arguments[0].decode())
        return user.number, int(before != (user.rights, user.includes))

    def _change_key(
        self, user: PlainUser, index: int, label: bytes, public_key: bytes | None = None
    ) -> tuple[int, int] | int:
        known = user.keys.get(label)
        if public_key is None:
            return (0, 0) if user.keys.pop(label, None) is None or known is None else (known[0], 1)
        if known is not None:
            return (known[0], 0) if known[1] == public_key else codes.USER_EXISTS
        if any(public_key == taken for each in self.by_name.values() for _, taken in each.keys.values()):
            return codes.USER_EXISTS
        user.keys[label] = index, public_key
        return index, 1
