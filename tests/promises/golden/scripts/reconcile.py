"""A controller begins a transaction, and drops it if nothing has to change."""

import warnings

from assentd import Client, Compare, Operation


def reconcile(client, wanted):
    item = client.get("/replicas")
    txn = client.txn().when(Compare.is_unchanged(item))
    if item.value != wanted:
        assert txn.then(Operation.put("/replicas", wanted)).commit().succeeded


with Client(timeout_seconds=60) as client, warnings.catch_warnings(record=True) as caught:
    warnings.simplefilter("always")
    client.put("/replicas", "1")
    reconcile(client, b"3")
    reconcile(client, b"3")
    assert client.get("/replicas").value == b"3"
assert not caught, caught[0]
