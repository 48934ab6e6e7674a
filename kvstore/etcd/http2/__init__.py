"""HTTP/2 for a server: bytes in, events and bytes out. Begin with `connection.py`.

Pure: it knows nothing of etcd, sockets or the clock.
"""
