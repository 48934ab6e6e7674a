"""The fewest settings with which a node starts."""

CLUSTER = "n1=tcp://127.0.0.1:7101,n2=tcp://127.0.0.1:7102,n3=tcp://127.0.0.1:7103"
ENOUGH = {"name": "n1", "data_dir": "data/n1", "cluster": CLUSTER}
