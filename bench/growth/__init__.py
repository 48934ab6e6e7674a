"""Measures how the cost grows with watches, leases, connections, waiters and workers."""
