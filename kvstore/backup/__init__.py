"""A whole store as a file, without a running node. Begin with `backup_file.py`.

May know files, Raft's disk formats and the state machine; nothing of actors, sockets or clients.
"""
