"""What clients and commands need of Linux, macOS and the other POSIX systems. Windows loads none of it.

May know: the calls of these systems; nothing of the protocol. Begin with `kvstore/system/this_system.py`.
"""
