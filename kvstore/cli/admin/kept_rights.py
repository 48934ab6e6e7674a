"""What a user would still be allowed after `assent user revoke`. Pure: knows users and their rights."""

from collections.abc import Sequence

from kvstore.base.codes import ADMINISTERS, NO_KEYS, WRITES
from kvstore.protocol.rights_in_words import right_text
from kvstore.protocol.users import Right, User
from kvstore.state_machine.rights import KeySet, spans_of


def without(user: User, rights: Sequence[Right], others: Sequence[str]) -> User:
    """Returns the user as it is once these rights, and those of the others, are revoked."""
    own = user.rights
    for right in rights:
        own = tuple(
            each._replace(allows=each.allows & ~right.allows) if each[1:] == right[1:] else each
            for each in own
        )
    return user._replace(rights=own, includes=tuple(name for name in user.includes if name not in others))


def sources_of(right: Right, users: Sequence[User]) -> str:
    """Names the rights by which the first of these users may do some of what `right` allows."""
    keys = KeySet(spans_of(right))

    def allows_some(other: Right) -> bool:
        if other.allows & ADMINISTERS:
            return True
        meets = right.scope == NO_KEYS or any(keys.overlaps(*span) for span in spans_of(other))
        return meets and bool(other.allows & _meant(right))

    return ", ".join(
        f"`{right_text(each)}`" + ("" if user is users[0] else f" of {user.name}")
        for user in users
        for each in filter(allows_some, user.rights)
    )


def keeps_all(right: Right, users: Sequence[User]) -> bool:
    """Tells whether the first of these users may do all that `right` allows."""
    rights = [each for user in users for each in user.rights]
    alike = [each for each in rights if each.allows & _meant(right)]
    keys = KeySet(span for each in alike for span in spans_of(each))
    is_covered = bool(alike) and all(keys.covers(*span) for span in spans_of(right))
    return is_covered or any(each.allows & ADMINISTERS for each in rights)


def _meant(right: Right) -> int:
    """Who takes away `write` means the writing."""
    return WRITES if right.allows & WRITES else right.allows
