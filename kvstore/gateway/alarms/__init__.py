"""The alarms of a node, and their causes. Begin with `monitor.py`."""
