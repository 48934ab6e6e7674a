"""Locks and elections, as steps that both clients carry out. Begin with `line.py`."""
