"""The results for a revision that is compacted, or does not exist yet. Knows only their codes and texts."""

from kvstore.base.codes import COMPACTED, COMPACTED_TEXT, FUTURE_REVISION
from kvstore.protocol.unpacking import error_result


def compacted(oldest_revision: int) -> bytes:
    """Returns the result of an operation that asks for a revision before `oldest_revision`."""
    return error_result(COMPACTED, COMPACTED_TEXT, oldest_revision)


def future_revision(current_revision: int) -> bytes:
    """Returns the result of an operation that asks for a revision after `current_revision`."""
    return error_result(FUTURE_REVISION, "required revision is a future revision", current_revision)
