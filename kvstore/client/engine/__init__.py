"""Delivers requests and events: connections, the search for the leader, retries, watches, leases.

Begin with `engine.py`. It knows calls, and neither of the two clients.
"""
