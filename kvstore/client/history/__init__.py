"""`client.history`: who changed what and when, reads of the past, and undo. Written once, as steps.

May know: calls, steps and results; no socket, thread or event loop. Begin with `methods.py`. It is imported
when it is first used, so that a short command starts quickly.
"""
