"""Copies a store from or to a running etcd. Begin with `mirror.py`.

It knows no terminal. The commands in `kvstore/cli/transfer/` pass in the functions that print and ask.
"""
