"""What is wrong with a cluster. Begin with `findings.py`. `kvstore/remedies.py` says what to do about it.

It judges the answers of nodes, and asks nobody. `doctor_checks.py` has the rules of `assent doctor`.
"""
