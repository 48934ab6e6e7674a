"""Delivers a client's requests and events, although nodes fail and leaders change.

| part | its subject |
|---|---|
| `engine.py` | the parts together, and the order in which a client drives them. Begin here |
| `core.py`, `calls/` | a call from its start to its one end: batches, sessions, retries, deadlines |
| `routing/` | which node gets a call, and how the client finds the leader |
| `watching/` | watches that miss no revision |
| `leasing/` | the renewal of leases |
| `wire/` | ZeroMQ's sockets, host names and keys |
| `timeouts.py` | the timers of routing, each with its reason |

The core, `calls/`, `routing/` and `watching/` are sans-I/O: they are given the time and a wire, so the
simulator runs them unchanged. The engine knows calls, and neither of the two clients.
"""
