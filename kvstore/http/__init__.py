"""`assent http`: metrics, health and the web UI of a cluster, as a process beside the node.

It is a client like any other, and may import only the client, the protocol codes, the metric names, the
types of users and clients, the recipes, passwords and TLS. Begin with `app.py`.
"""
