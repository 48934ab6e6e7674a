"""A client of root that acts for another user: the cluster checks its calls against the rights of that user.

May know: the client whose calls these are, and the tag of a body. Only root's key may send tags.
"""

from kvstore.client.aio.client import AsyncClient
from kvstore.client.aio.leases import AsyncLeaseKeeper
from kvstore.client.arguments import Seconds
from kvstore.client.ops.call import ABOUT_NODES, Call
from kvstore.protocol.users import user_tag_of as user_tag_of


class ActingClient(AsyncClient):
    """Has the methods of `AsyncClient`, and shares the connections and the session of another client.

    Leases belong to the user, while the other client renews them. Rights are not checked for watches: the
    caller must read the range before it starts one.
    """

    __slots__ = ("_tag",)  # the only attribute that is not shared

    def __init__(self, client: AsyncClient, number: int) -> None:
        """`number` identifies the user."""
        client._lease_keeper = client._lease_keeper or AsyncLeaseKeeper(client)
        self.__dict__ = client.__dict__
        self._tag = user_tag_of(number)

    def _submit(self, call: Call, timeout_seconds: Seconds | None) -> None:
        if call.kind not in ABOUT_NODES:
            call.tag = self._tag
        super()._submit(call, timeout_seconds)
