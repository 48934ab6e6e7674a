"""The errors that tell a caller why no answer came.

A bare timeout says neither what to repair nor whether a write has happened. So the error is chosen from what
the call and the links have last seen. A change that may have been applied always ends in OutcomeUnknown,
because any other error invites the program to make it again.

May know: calls and links, and changes neither.
"""

from kvstore import errors, protocol
from kvstore.base.codes import LIMIT_TEXT
from kvstore.client.engine.routing.pool import Link, LinkPool, LinkState
from kvstore.client.ops.call import CHANGES, Call


def why_unserved(links: LinkPool, kind: int = protocol.STALE_READ) -> errors.AssentError:
    """Returns the error for a caller that waited for a node in vain."""
    if links.local_error is not None:
        return links.unreachable(*links.configured)
    if links.first_ready() is None:
        if any(link.state is LinkState.READY for link in links.all):
            return errors.NotMember(
                "every node that answers is fenced, was removed, waits to be added, or has no data yet. "
                "`assent status` says why. A new cluster may need `assent cluster init`"
            )
        return links.rejection or links.unreachable(*links.configured)
    if links.for_kind(kind) is None:
        if links.mismatch is not None and links.leader_term == 0:
            return links.mismatch  # the node that answered first may be the wrong one
        return errors.NoLeader("nodes answer, but no leader could be reached before the deadline")
    if kind in CHANGES:
        return errors.Expired("the deadline passed before the request was sent")
    return errors.DeadlineExceeded("no answer came before the deadline")


def why_expired(links: LinkPool, call: Call, *, was_in_flight: bool) -> errors.AssentError:
    """Returns the error of a call whose deadline has passed."""
    if call.may_be_applied:
        return errors.OutcomeUnknown("the deadline passed before the outcome was known")
    if call.refusal_code == protocol.OVERLOADED:
        if call.refusal_text.startswith(LIMIT_TEXT):
            return errors.Throttled(call.refusal_text)
        return errors.Overloaded("the cluster had too much to do until the deadline passed")
    if was_in_flight:
        return errors.DeadlineExceeded("no answer came before the deadline")
    return why_unserved(links, call.kind)


def why_lost(call: Call, link: Link) -> errors.AssentError:
    """Returns the error of a pinned call whose connection ended before the answer."""
    if call.may_be_applied:
        return errors.OutcomeUnknown(f"the connection to {link.endpoint} ended before the outcome was known")
    return errors.Unreachable((link.endpoint,))
