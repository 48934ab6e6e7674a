"""Keys and their versions. Begin with `store.py`.

Deterministic. Knows no session, watcher or wire format, and knows a lease only as a number in a record.
"""
