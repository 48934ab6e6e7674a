"""The blocking client. `client.py` has its class. The shared code is one folder up.

May know: that shared code and the protocol; nothing of ZeroMQ or of a node's internals.
"""
