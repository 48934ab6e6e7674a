"""The tags of the service's messages, which follow those of raft/message_tags.py."""

from typing import Final

from actors import Codec
from kvstore.gateway.alarms.members_behind import BehindNotice
from kvstore.gateway.alarms.memory_alarm import MemoryNotice
from kvstore.gateway.alarms.space_alarm import CrowdedNotice, SpaceNotice
from kvstore.gateway.auth.allowed_public_keys import KnownKeys
from kvstore.gateway.clients.connections import Forwarded, OpenChannels, Returned
from kvstore.gateway.cluster.clocks import ClockReading
from kvstore.gateway.cluster.cluster_version import KnownVersion, VersionApplied
from kvstore.gateway.cluster.membership_requests import ChangeVoters
from kvstore.gateway.cluster.peers import Announce, MemberNews, StorageRefused
from kvstore.gateway.gateway_actor import Spent
from kvstore.gateway.refusals import CatchingUp
from kvstore.seeds.hello import Hello, Introduction
from kvstore.seeds.sources import SourceEnd
from raft.message_tags import register_messages

# A tag is never reused: 131 and 134 had other meanings. A node drops a whole frame that has an unknown tag,
# so flush before and after sending a message that the last release does not know.
PEER_TAGS: Final[dict[type, int]] = {
    Announce: 128,
    StorageRefused: 129,
    SpaceNotice: 130,
    MemberNews: 132,
    KnownVersion: 133,
    ClockReading: 135,
    Hello: 136,
    MemoryNotice: 137,
    Introduction: 138,
    BehindNotice: 139,
    SourceEnd: 140,
    CrowdedNotice: 141,
    Forwarded: 148,
    Returned: 149,
    OpenChannels: 150,
}
# These never leave the node, so their tags may change at any time.
LOCAL_TAGS: Final[dict[type, int]] = {
    KnownKeys: 192,
    Spent: 193,
    VersionApplied: 194,
    ChangeVoters: 195,
    CatchingUp: 196,
}


def make_codec() -> Codec:
    codec = Codec()
    register_messages(codec)
    for message, tag in (PEER_TAGS | LOCAL_TAGS).items():
        codec.register(tag, message, remote=message in PEER_TAGS, is_express=message is BehindNotice)
    return codec
