"""The sockets of the proxy: TLS, gRPC over HTTP/2, and the JSON gateway. Begin with `server.py`.

It hands decoded messages to the services.
"""
