"""Turns the text of a file into a tree, and back. Begin with `registry.py`.

Pure: it knows neither the command line nor a cluster.
"""
