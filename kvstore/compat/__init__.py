"""What the programs of earlier releases need of a node: backups in the formats that they read.

Begin with `old_backups.py`. May know the format of a snapshot, and holds no part of the node's own state.
"""
