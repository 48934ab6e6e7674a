"""The connected clients, direct or relayed, and their resource usage. Begin with `callers.py`."""
