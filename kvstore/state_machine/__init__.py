"""Commands and reads applied to the store; users, sessions and leases. Begin with `state_machine.py`.

Deterministic: uses no clock, file or socket. Time comes in as an argument.
"""
