"""Client connections, admission, answers. Begin with `gateway_actor.py`.

The gateway knows the protocol and the messages of the other actors, but not the store, the state machine or
the disk. It does not decode commands, except while space is low.
"""
