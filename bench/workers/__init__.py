"""The benchmark of queue workers. `__main__.py` has its method."""
