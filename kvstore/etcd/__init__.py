"""Serves the etcd 3 API. It reaches a cluster only through `kvstore.client`, and imports nothing of a node.

A proxy is one such server. `server/` receives the calls, `services/` answers them, and the files here are
what all services share: begin with `proxy.py`.
"""
