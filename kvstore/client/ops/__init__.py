"""Builds the requests of both clients, and checks their arguments. Begin with `call.py`.

It has no socket and no thread.
"""
