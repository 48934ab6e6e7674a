"""Guards the state of a class against other code: a new release must not rewrite what the old one did.

Extends the applier and the replication actor of a Replica. May know both, and the disk.
"""
