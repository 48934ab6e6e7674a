"""The service: a durable, linearizable key-value store with watches, its client library and its command line.

Clients are in kvstore.client, the command line in kvstore.cli. kvstore.node.node builds one node, and shows
its parts. None of them is imported here, so that a program loads only the parts it uses.
"""

from assentd.namesakes import avoid_namesakes

avoid_namesakes(__file__)
