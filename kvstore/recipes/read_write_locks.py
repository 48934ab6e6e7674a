"""Locks that several readers share, but that a writer holds alone.

May know: the queue of the client's locks. A reader's key is `<name>/read/<lease>`, and a writer's
`<name>/write/<lease>`, with the lease in hexadecimal digits. A writer waits for all keys below `<name>/` that
were created before its own, and a reader only for those of writers. So nobody overtakes a writer that waits.

A writer waits for the latest of these keys, then for the one before it. So each deleted key wakes a single
writer. A reader also begins with the latest one, which normally ends last. If that writer gives up while it
waits, the reader picks the next writer to await at random. So only a few readers wake each time a writer
gives up.
"""

from __future__ import annotations

from functools import partial

from kvstore.client.lock_queue import Change, Place, PlaceMaker
from kvstore.client.transactions import Tree, TxnResult
from kvstore.recipes.lease_holding_base import Holding
from kvstore.recipes.recipe_base import MOST_HOLDERS, Face, choose_holder


class ReadLock(Holding[Face]):
    """A lock that any number of readers can hold together, but never at the same time as a WriteLock of this
    name."""

    def _places(self) -> tuple[bytes, PlaceMaker]:
        return self._name + b"/read", partial(_Reader, rivals=self._name + b"/write")


class WriteLock(Holding[Face]):
    """A lock that excludes all other holders of a WriteLock or ReadLock of this name."""

    def _places(self) -> tuple[bytes, PlaceMaker]:
        return self._name + b"/write", partial(Place, rivals=self._name)


class _Reader(Place):
    """A reader's place. It has its turn when no writer is before it."""

    _chosen = b""  # the writer whose end it awaits

    def _look(self, most: int = MOST_HOLDERS) -> Tree:
        return super()._look(most)

    def _who_is_ahead(self, seen: TxnResult) -> Change | None:
        writers = self._those_before(seen)
        if not writers:
            return None
        self._chosen = choose_holder(writers, self._chosen)
        return Change(self._chosen, seen.revision + 1)
