"""What a node and both servers need of their process: logs, signals, open files, memory, a port.

It knows nothing of the store or of a cluster.
"""
