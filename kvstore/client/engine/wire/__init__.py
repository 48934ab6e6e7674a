"""The only part of the engine that touches the network: sockets, host names and keys.

It knows nothing of what the bytes say. Begin with `sockets.py`.
"""
