"""The messages of etcd's API, and their encodings as protobuf and JSON. Begin with `messages.py`.

Pure: it knows neither sockets nor the cluster.
"""
