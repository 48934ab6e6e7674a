"""One running node of the service. Begin with `wiring.py` for its actors, or `node.py` for its process.

This folder may know Raft, the actors, the state machine, the gateway and the client. It knows neither the
command line nor the servers for etcd and HTTP, which it only starts as processes.
"""
