"""Requests in JSON beside the Python client."""
