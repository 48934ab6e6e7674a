"""Which requests a node takes, and in which order. Begin with `intake.py`."""
