"""Chooses the node for a watch.

Any member can serve a watch, and one may fail where another would not: each has its own room for streams, and
its own length of history. So the choice is failover in the order of the client's endpoints, with slow nodes
last. A watch is refused only when no other node that answers in time is left to try.

May know: a watch's past nodes, the core's links, and time as it is passed in; nothing of streams or history.
"""

from typing import Final

from kvstore.client.engine.core import ClientCore
from kvstore.client.engine.routing.link import Link, LinkState
from kvstore.client.engine.watching.watch import Watch
from kvstore.errors import Compacted, Overloaded

ASK_AGAIN_SECONDS: Final = 1.0  # the pause between probes of a node, whose ability to serve may change
OTHERS_SECONDS: Final = 0.5  # how long to wait for other nodes before retrying one that failed


def choose_node(core: ClientCore, watch: Watch, now: float) -> Link | Compacted | Overloaded | None:
    """Returns the link of a node that can serve this watch, or why the nodes refuse it.

    If there is no such link, it searches for more nodes. None means that one of them may answer yet.
    """
    links = core.links
    usable = [link for link in links.ready() if link.watch_endpoint is not None]
    for link in sorted(usable, key=lambda link: now < link.avoided_until):
        if link.endpoint not in watch.failed and link.endpoint not in watch.refused:
            return link
    if not usable and links.leader() is None and links.search.due_at is None:
        core.failover.start(now)
    elif usable:
        links.open_all(now)
    elif links.search.due_at is None:
        # There is a leader, but when it was last probed it may not have been a member yet.
        links.probe_others(now, ASK_AGAIN_SECONDS)
    if now - watch.unassigned_since < OTHERS_SECONDS and not all(
        link.state is LinkState.READY or link.connection.refused for link in links.all
    ):
        return None
    if watch.refused:
        return _reason(list(watch.refused.values()))
    watch.failed.clear()
    watch.unassigned_since = now
    return usable[0] if usable else None


def _reason(refusals: list[Compacted | Overloaded]) -> Compacted | Overloaded:
    """Returns why no node serves a watch. It is Compacted only if all nodes report that."""
    compacted = [error for error in refusals if isinstance(error, Compacted)]
    if len(compacted) < len(refusals):
        return next(error for error in refusals if isinstance(error, Overloaded))
    return min(compacted, key=lambda error: error.compact_revision)
