"""The service: a durable, linearizable key-value store with watches, its client library and its command line.

Clients are in kvstore.client, the command line in kvstore.cli. kvstore.node.wiring builds a node, and shows
its parts. None of them is imported here, so that a program loads only the parts it uses.
"""

from assentd.namesakes import avoid_namesakes

avoid_namesakes(__file__)
