"""One running node of the service. Begin with `wiring.py` for its actors, or `node.py` for its process.

This folder may know Raft, the actors, the state machine, the gateway and the client. It knows neither the
command line nor the servers for etcd and HTTP, which it only starts as processes.

- `store_applier.py` and `store_replication.py` extend the two actors of `raft` for the store.
- `find_own_cluster.py` bootstraps a node from its settings, and `seeded/` through discovery.
- `certificate_watch.py`, `key_file_watch.py` and `source_watch.py` poll in threads, so that the loop never
  blocks.
- `side_processes.py` supervises the etcd proxy and the web UI.
"""
