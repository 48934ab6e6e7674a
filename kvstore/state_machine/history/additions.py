"""What cluster version 4 adds to the state, as it stands in the last item of a snapshot.

May know: the history and its parts. The additions are a map of named parts, so that later rules can add
theirs.
"""

from collections.abc import Mapping
from typing import Any

from kvstore.state_machine.history.archives import Notes
from kvstore.state_machine.history.history import History
from kvstore.store.doubts import Period
from kvstore.store.kept import Pending, Pin
from kvstore.store.stamps import Epoch


def compared_additions(history: History) -> dict[str, Any]:
    """Returns the parts that are in the fingerprint."""
    kept, archives = history.kept, history.archives
    return {
        "pins": [(*name, *pin) for name, pin in sorted(kept.pins.items())],
        "pending": [(path, *each.pending) for path, each in kept.paths.items() if each.pending],
        "gaps": history.gaps,
        "archives": [(name, *notes) for name, notes in archives.by_name.items()],
        "forgotten_ms": archives.forgotten_ms,
        "replaced": history.descent.replaced,
        "unconfirmed": history.descent.has_unconfirmed_users,
    }


def additions(history: History) -> dict[str, Any]:
    of_stamps = {"epochs": history.stamps.epochs[1:], "doubts": history.doubts.frozen()}
    return compared_additions(history) | of_stamps


def load_additions(history: History, parts: Mapping[str, Any]) -> None:
    """Raises ValueError, TypeError or KeyError."""
    kept, archives = history.kept, history.archives
    if type(parts) is not dict or parts.keys() != additions(history).keys():
        raise ValueError("the additions have other parts")
    for revision, user, *pin in _rows(parts["pins"], int, int, bytes, bytes, int, int):
        kept.pins[revision, user] = Pin(*pin)
    kept.follow_pins()
    for path, *pending in _rows(parts["pending"], bytes, int, int, int, int):
        kept.paths[path].pending = Pending(*pending)
    history.gaps = _rows(parts["gaps"], int, int)
    archives.by_name = {name: Notes(*notes) for name, *notes in _rows(parts["archives"], str, *[int] * 4)}
    [archives.forgotten_ms] = typed([parts["forgotten_ms"]], [int])
    history.descent.replaced = _rows(parts["replaced"], str, int)
    [history.descent.has_unconfirmed_users] = typed([parts["unconfirmed"]], [bool])
    history.stamps.epochs += [Epoch(*row) for row in _rows(parts["epochs"], int, int, int)]
    told_ms, behind_ms, stood_ms, shown_ms, rows = typed(parts["doubts"], [int, int, int, int, tuple])
    periods = [Period(*row) for row in _rows(rows, *[int] * 4)]
    history.doubts.load(told_ms, behind_ms, stood_ms, shown_ms, periods)


def _rows(rows: Any, *types: type) -> list[Any]:
    return [typed(row, [*types]) for row in rows]


def typed(fields: Any, types: list[type]) -> Any:
    if [*map(type, fields)] != types:
        raise TypeError(f"expected {', '.join(each.__name__ for each in types)}")
    return fields
