"""What a gateway knows of the other members outside the log. Begin with `gossip.py`."""
