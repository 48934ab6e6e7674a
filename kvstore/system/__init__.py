"""What clients and commands need of their machine: files, a clock and processes. Begin with `this_system.py`.

May know: the errors and the endpoints; no client and no store.
"""
