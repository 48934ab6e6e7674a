"""Long polls: requests that wait at a node, such as for a lock. Begin with `long_polling.py`."""
