"""The applier actor and the state machine that it owns. Begin with `applier_actor.py`.

Files here may import `actors`, the core, and the interfaces and messages at the top of `raft`. They know
nothing of disks, votes or other nodes' logs.
"""
