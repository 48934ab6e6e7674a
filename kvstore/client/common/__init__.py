"""The base classes of both clients. `blocking/` and `aio/` add what differs, in files of the same names.

May know: the engine and the operations; no thread, clock or event loop.
"""
