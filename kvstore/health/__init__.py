"""What is wrong with a cluster, and what to do about it. Begin with `findings.py`.

Pure: it judges the answers of nodes, and asks nobody.
"""
