"""The guard checks that a new release of a replicated class does not change the results of old commands.

Each replica records a checksum of each command's outcome (a mark) and of its state (a fingerprint). After a
start, the replica compares its replay of the log with those records before it serves. Begin with applier.py.

Extends the applier and the replication actor of a Replica. May know both, and the disk.
"""
