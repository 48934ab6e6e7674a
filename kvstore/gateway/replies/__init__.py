"""Sends answers, and bounds those that clients have not read. Begin with `sender.py`."""
