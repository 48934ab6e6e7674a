"""The files of a node: log, snapshots, identity and fence mark. Begin with `wal.py`.

Files here may import the core and the interfaces at the top of `raft`. They use no clock, no thread and no
messages. Every byte that is read back is checked.
"""
