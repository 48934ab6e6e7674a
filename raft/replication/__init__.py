"""The replication actor and what it owns: the core and the storage. Begin with `replication_actor.py`.

Files here may import `actors`, the core, and the interfaces and messages at the top of `raft`. Nothing here
touches the state machine, which the applier owns.
"""
