"""What a node tells of itself: status, metrics and load. Begin with `status_requests.py`."""
