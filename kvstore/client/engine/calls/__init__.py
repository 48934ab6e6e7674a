"""A call from its start to its end."""
