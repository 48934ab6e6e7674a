"""Serves the etcd 3 API. It reaches a cluster only through `kvstore.client`, and imports nothing of a node.

A "front" is one such server. See `server.py` for how a call arrives, and `method_table.py` for all calls.
"""
