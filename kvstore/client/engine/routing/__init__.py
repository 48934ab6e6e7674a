"""Which node gets a call."""
