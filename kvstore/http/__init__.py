"""`assent http`: metrics, health and the page of a cluster, as a process beside the node.

It is a client like any other, and may import only the client, the protocol codes and the metric names. Begin
with `app.py`, which has all paths.
"""
