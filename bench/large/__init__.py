"""Stores of gigabytes, beside etcd: `make large`."""
