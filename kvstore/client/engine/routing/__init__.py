"""Which node gets a call, and how the client finds the leader (dissertation 6.2). No clock, and no socket.

Only the leader takes writes, any node may become it, and a client may know just one endpoint. So the client
caches the leader, and corrects that cache from what nodes say. A *link* is its way to one endpoint. A *probe*
is a request for a node's STATUS, whose answer names the cluster, the term, the leader and the members. A
connection's first such answer is the node's *greeting*.

1. **Connect.** `Failover.start` opens the first endpoint, probes it, and begins a `LeaderSearch`. That tries
   further endpoints until one helps.
2. **Learn.** `LinkPool.on_status` checks the cluster, and takes the leader that the node names as
   `believed_leader`, unless the node's term is older than the last leader's.
3. **Follow.** A follower can answer reads, so the client connects to the leader only once a call needs it, or
   the follower is slow. If the leader's address is out of reach, `RelayedLinks` goes through another node.
   `Failover.follow_leader` ends the search, and `LinkPool.route` now has a link for the queued calls.
4. **Correct.** A node that does not lead refuses a write with NOT_LEADER and a hint, which
   `Failover.redirect` follows. A connection ends, and `Failover.on_lost` searches again. Or a node stays
   connected, and does not answer: then `LinkHealth` finds it slow, and the client probes the others.
5. **Send again.** `ClientCore.reclaim` takes back the calls of the old link, and they go to the new leader.

A wrong belief costs only time. A deposed leader can commit no write and confirm no linearizable read, and the
session keeps a write that was sent twice from being applied twice.
"""
