"""The benchmark of Django's tasks. `__main__.py` has its method."""
