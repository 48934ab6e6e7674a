"""The load generator of `assent bench` and the benchmarks. Begin with `generator.py`.

It speaks the protocol by itself, because the client library would cost more than the nodes.
"""
