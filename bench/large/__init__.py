"""Stores of gigabytes, beside etcd: `make campaign NAME=large`."""
