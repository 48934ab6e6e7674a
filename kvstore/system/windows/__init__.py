"""What clients and commands do differently on Windows. No other system loads this package. Nodes need Linux.

May know: the calls of Windows; nothing of the protocol. Begin with `kvstore/system/this_system.py`.
"""
