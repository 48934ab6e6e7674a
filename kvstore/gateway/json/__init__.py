"""Requests in JSON: each becomes one body of the binary protocol, and its result one answer.

`parsing.py`, `operations.py`, `sessions.py`, `transactions.py` and `rendering.py` translate, and are pure.
`requests.py` makes each request a pending frame like any other, so rights, limits and deadlines need no rule
here. `forwarder.py` takes writes to the leader, `waiting.py` keeps requests that wait for a change, and
`answers.py` sends the answers.
"""
