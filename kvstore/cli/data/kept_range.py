"""`get --prefix` at a revision that only a kept path still has. Nodes do not sort or select there."""

from operator import attrgetter
from typing import Any, Final

from kvstore.client import Client, RangeResult
from kvstore.errors import Compacted

_FIELDS: Final = {"create": "create_revision", "mod": "mod_revision"}


def kept_range(client: Client, prefix: bytes, asked: dict[str, Any]) -> RangeResult:
    """Answers as Client.prefix() does with the arguments `asked`. Raises Compacted."""
    try:
        items = client.history.as_of(asked["revision"], prefix, match="prefix").prefix(prefix)
    except Compacted as error:
        if prefix.endswith(b"/"):
            raise
        hint = "A kept path answers only for the keys below it: end the prefix with a slash"
        raise Compacted(f"{error}. {hint}", error.compact_revision) from None
    count = len(items)
    for field in _FIELDS.values():
        least, most = asked.get(f"min_{field}", 0), asked.get(f"max_{field}", asked["revision"])
        items = [item for item in items if least <= getattr(item, field) <= most]
    target = asked.get("sort_by", "key")
    items.sort(key=attrgetter(_FIELDS.get(target, target)), reverse=asked.get("descending", False))
    return RangeResult(
        asked["revision"], count, 0 < asked["limit"] < len(items), items[: asked["limit"] or None]
    )
