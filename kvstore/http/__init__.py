"""`assent http`: metrics, health and the page of a cluster, as a process beside the node.

It is a client like any other, and may import only the client, the protocol codes, the metric names, the
types of the list of clients and the recipes. Begin with `app.py`, which has all paths.
"""
