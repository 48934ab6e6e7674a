"""Requests that wait at a node, such as for a lock. Begin with `room.py`."""
