"""Watches: each revision once and in order, over streams that may lose messages. Begin with `manager.py`.

Reads no clock, and has no socket.
"""
