"""The settings of a node, from flags, variables and files. Begin with `settings.py`."""
