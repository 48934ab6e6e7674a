"""Compaction: frees the memory of versions that the store has forgotten, step by step.

May know: the history and the older versions of one store. The store chooses the revision to sweep up to,
because it knows its frozen views. The caller chooses how much to free at a time.
"""

from kvstore.protocol.fields import KEY, RECORD_FIELDS, VALUE
from kvstore.store.change_history import History
from kvstore.store.versions import PRUNED_BYTES, OlderVersions, change_versions


class Compaction:
    """Owned by one store, whose history and older versions it shares."""

    def __init__(
        self, history: History, versions: OlderVersions, swept_revision: int = 0, swept_there: int = 0
    ) -> None:
        self._history = history
        self._versions = versions
        # Sweeping goes up to this revision. Of the versions made there, the first `_swept_there` are done.
        self._swept_revision = swept_revision
        self._swept_there = swept_there

    def sweep(self, limit: int, goal: int, compact_revision: int) -> bool:
        """Frees about `limit` of the versions that a compaction at `goal` forgets. True: there are more.

        Goes through the changes up to `goal`, and prunes the keys that they name. The change of `goal` itself
        stays for watchers that begin there, so the next sweep looks at it again.
        """
        if goal > self._swept_revision:
            self._swept_revision, self._swept_there = goal, 0
        goal, history, prune = self._swept_revision, self._history, self._versions.prune
        while limit > 0 and history.oldest_revision < goal:
            limit = self._sweep_small(limit, goal)
            if limit <= 0 or history.oldest_revision >= goal:
                break
            versions = change_versions(history.oldest())
            while limit > 0 and versions:
                pruned = prune(versions[-1][KEY], goal, limit)
                limit -= pruned + 1
                if limit >= 0:
                    limit -= len(versions.pop()[VALUE]) // PRUNED_BYTES
            if not versions:
                history.sweep(1)
        if history.oldest_revision != goal:
            return history.oldest_revision < compact_revision
        versions = change_versions(history.oldest()) if history.newest_revision >= goal else []
        while limit > 0 and self._swept_there < len(versions):
            pruned = prune(versions[self._swept_there][KEY], goal, limit)
            limit -= pruned + 1
            self._swept_there += limit >= 0
        return goal < compact_revision or self._swept_there < len(versions)

    def _sweep_small(self, limit: int, goal: int) -> int:
        """A fast path for the oldest changes, while each is one small version, as most are.

        Returns what is left of the limit.
        """
        history, versions = self._history, self._versions
        older, prune, count = versions.older, versions.prune, 0
        for change in history.oldest_changes(min(limit, goal - history.oldest_revision)):
            if len(change) != RECORD_FIELDS or len(change[VALUE]) >= PRUNED_BYTES:
                break
            limit -= 1 + (prune(change[KEY], goal, limit) if change[KEY] in older else 0)
            if limit < 0:
                break
            count += 1
        if count:
            history.sweep(count)
        return limit
