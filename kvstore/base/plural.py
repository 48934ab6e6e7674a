"""Counts in messages."""


def counted(count: int, noun: str) -> str:
    """A number with its noun, as in "1 lease" and "2 leases"."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"
