"""Commands that run until they are stopped: a node, a local cluster, the etcd proxy and the web UI."""
