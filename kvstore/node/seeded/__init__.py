"""The life of a node that finds its cluster through seeds. Begin with `run_loop.py`."""
