"""Watches a cluster, for metrics and health. It knows nothing of the web UI. Begin with `observer.py`."""
