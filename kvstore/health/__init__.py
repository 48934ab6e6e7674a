"""What is wrong with a cluster. Begin with `findings.py`. `protocol/remedies.py` says what to do.

It judges the answers of nodes, and asks nobody. `doctor_checks.py` has the rules of `assent doctor`.
"""
