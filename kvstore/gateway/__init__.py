"""The gateway: the actor between a node's clients and its log. Begin with `gateway_actor.py`.

It knows the protocol and the messages of the other actors, but not the store, the state machine or the disk.
Bodies pass as bytes, so a new read or write of the store needs no change here, unless JSON has it too.

- `dispatcher.py` decodes frames, and `pending_requests.py` keeps them until they are answered.
- `admission/` limits the load that comes in, and `replies/` the answers that wait to go out.
- `clients/` tracks the connected clients, and `auth/` checks their rights.
- `waiting/` keeps long polls, and `json/` translates the JSON protocol.
- `cluster/` talks to the other gateways, and serves operators.
- `alarms/` and `monitoring/` report on the node.
- `dependencies.py` and `shared_state.py` declare the direct calls to and from the rest of the node.
"""
