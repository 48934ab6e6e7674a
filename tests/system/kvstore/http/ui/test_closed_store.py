"""Whose keys the page shows, and to whom; and by which names others may ask for it."""

import pytest

from kvstore.cli.serve.http import own_names, why_closed
from kvstore.protocol.endpoints import parse_endpoint
from kvstore.system.key_files import ClientKeys, ClusterKeys, new_pair

CLUSTER = ClusterKeys(new_pair())
VIEWER = ClientKeys("viewer", new_pair(), CLUSTER.known)


@pytest.mark.parametrize(
    ("keys", "is_open", "is_beside", "shows"),
    [
        (None, False, True, True),  # without keys, everyone on this machine can read the store in any case
        (None, True, True, False),
        (VIEWER, False, False, True),
        (VIEWER, True, False, False),
        (CLUSTER.root_client(), False, False, False),
        (CLUSTER.observer_client(), False, True, False),
    ],
)
def test_a_page_shows_keys_of_a_user_and_on_this_machine_alone(
    keys: ClientKeys | None, is_open: bool, is_beside: bool, shows: bool
) -> None:
    assert (why_closed(keys, is_open=is_open, is_beside=is_beside) == "") == shows


def test_prometheus_may_ask_by_the_name_that_clients_know() -> None:
    endpoints = ["tcp://n1.example.org:7001", "ipc:///run/assent/client"]
    names = own_names(parse_endpoint("tcp://0.0.0.0:7301"), "page.example.org, ", endpoints)
    assert names == ["0.0.0.0", "page.example.org", "n1.example.org"]
