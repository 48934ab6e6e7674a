"""Who is connected, directly or through a relay, and what each uses. Begin with `callers.py`."""
