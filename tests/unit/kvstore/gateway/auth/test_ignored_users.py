"""A node without keys warns if its etcd proxy ignores the rights of users, and only then."""

from dataclasses import replace

import pytest

from kvstore.gateway.auth.allowed_public_keys import KnownKeys
from kvstore.gateway.auth.ignored_users import SETTLE_SECONDS, are_for_keys
from kvstore.node.config.settings import load_settings
from kvstore.protocol.users import User, UserKey
from tests.harness.fake_dependencies import lone_gateway
from tests.unit.kvstore.gateway.lone_gateway import LEADS, MEMBERS
from tests.unit.kvstore.node.least_settings import ENOUGH
from tests.unit.raft.lone_actor import Surroundings

TLS = {"etcd_tls_cert": "a.pem", "etcd_tls_key": "a.key"}
WEB = User("web", 2, (), (), (), b"")


def is_told(*needs_keys, is_exposed=True):
    """Each state of the users lasts for half of the time to settle."""
    around = Surroundings(gateway := lone_gateway(is_proxy_exposed=is_exposed))
    around.start()
    around.tell(MEMBERS, LEADS)
    for each in needs_keys:
        around.tell(KnownKeys(9, [], [], needs_keys=each))
        around.seconds += SETTLE_SECONDS / 2 + 0.1
        around.wait()
    return gateway._own_status()["ignores_users"]


def test_a_node_warns_once_and_tells_it_in_its_status(caplog):
    assert is_told(*[True] * 6)
    assert caplog.text.count("event=users_ignored") == 1
    assert not is_told(True, True, False)


def test_a_passing_state_and_a_proxy_for_this_machine_get_no_warning(caplog):
    assert not is_told(True, False, True, False)
    assert not is_told(*[True] * 6, is_exposed=False)
    assert "users_ignored" not in caplog.text


@pytest.mark.parametrize(
    ("user", "is_for_keys"),
    [
        (WEB, True),
        (WEB._replace(password=b"hash", keys=(UserKey(3, "main", bytes(32)),)), True),
        (WEB._replace(password=b"hash"), False),
        (WEB._replace(name="role:reader"), False),
    ],
)
def test_users_that_only_have_passwords_are_no_sign_of_keys(user, is_for_keys):
    assert are_for_keys([user]) == is_for_keys


@pytest.mark.parametrize(
    ("flags", "is_exposed"),
    [
        ({"etcd": "127.0.0.1:2379", **TLS, "etcd_tls_client_ca": "ca.pem"}, True),
        ({"etcd": "0.0.0.0:2379", "insecure": True}, True),
        ({"etcd": "127.0.0.1:2379", **TLS, "insecure": True}, False),
        ({"etcd": "0.0.0.0:2379", **TLS, "etcd_tls_client_ca": "ca.pem", "keys": "cluster.key"}, False),
        ({"client": "tcp://0.0.0.0:7001", "insecure": True}, False),
    ],
)
def test_which_proxies_are_exposed(flags, is_exposed):
    assert replace(load_settings(ENOUGH, {}), **flags).is_proxy_exposed == is_exposed
