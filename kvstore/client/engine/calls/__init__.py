"""What the core needs to take a call from its start to its one end. Reads no clock, and has no socket.

Begin with `session.py`, which makes it safe to send a write again.
"""
