"""Commands and operators' requests of a program that uses Raft as a library. Begin with `proposer_actor.py`.

The proposer plays the role that the gateway plays in a node of the service. Files here may import `actors`,
the core, `changes`, `fence_mark` and the messages, but neither the storage nor the state machine.
"""
