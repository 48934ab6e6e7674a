"""Requests in JSON: each becomes one body of the binary protocol, and its result one answer.

`parsing.py`, `operations.py` and `rendering.py` translate, and are pure. A translated request is a pending
frame like any other, so rights, limits and deadlines need no rule here. `forwarder.py` takes writes to the
leader, and `answers.py` sends the answers.
"""
