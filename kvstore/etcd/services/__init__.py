"""One file for each service of etcd's API. `table.py` lists their methods.

A service turns messages into calls of the client. It knows nothing of HTTP.
"""
