"""Measures Assent and etcd as people deploy them: on three encrypted hosts, which a fourth one loads.

`python -m bench.deployed` is what `make bench` runs. Begin at `rows.py`, which says what is measured.
"""
