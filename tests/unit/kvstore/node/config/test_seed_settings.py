"""The settings of a node with seeds, and the address that it tells."""

import socket
from contextlib import closing

import pytest

from actors import host_lookup
from kvstore.node.config.settings import SettingsError, load_settings
from kvstore.node.seeded import seed_addresses
from kvstore.node.seeded.seed_addresses import SeedAddresses
from raft.disk.data_directory import DataDirectory


def settings(tmp_path, **flags):
    return load_settings({"data_dir": str(tmp_path), "insecure": True, "seeds": "a,b", **flags}, {})


def test_seeds_may_be_written_in_the_usual_ways(tmp_path):
    found = settings(tmp_path, seeds="one.internal, 10.0.0.2:9,tcp://b:8,fd00::1,[fd00::2]:7").seeds
    assert [each.removeprefix("tcp://") for each in found] == [
        *("one.internal:7101", "10.0.0.2:9", "b:8", "[fd00::1]:7101", "[fd00::2]:7")
    ]


def test_the_name_is_the_hosts_until_the_directory_has_one(tmp_path, monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "one.internal")
    assert settings(tmp_path).name == "one"
    DataDirectory(tmp_path, "07", "two").close()
    assert settings(tmp_path).name == "two"


def test_the_usual_ports_are_at_the_host_of_the_peer_endpoint(tmp_path):
    assert settings(tmp_path).client == "tcp://0.0.0.0:7001"
    assert settings(tmp_path, peer="tcp://127.0.0.2:9").watch == "tcp://127.0.0.2:7201"


def test_processes_beside_the_node_do_not_use_what_it_advertises(tmp_path):
    found = settings(tmp_path, advertise_peer="tcp://far:1", advertise_watch="tcp://other:2")
    assert (found.advertised_client, found.advertised_watch) == ("tcp://far:7001", "tcp://other:2")
    assert found.local_client == "tcp://127.0.0.1:7001"


@pytest.mark.parametrize(
    ("flags", "words"),
    [
        ({"seeds": "a,,b"}, "has no host"),
        ({"seeds": "a,a:7101"}, "twice"),
        ({"seeds": "0.0.0.0"}, "no node can connect"),
        ({"seeds": "n1=tcp://a:1"}, "leave out all up to '='"),
        ({"seeds": "udp://a:1"}, "not reached by TCP"),
        ({"restore_from": "ftp://x"}, "neither a path nor"),
        ({"founders": "a b"}, "not a name"),
        ({"cluster": "a=tcp://a:1"}, "no meaning beside --seeds"),
        ({"seeds": None, "name": "a", "peer": "tcp://a:1", "restore_from": "/archive"}, "expected --seeds"),
        ({"allow_empty_source": True}, "expected --restore-from"),
        ({"advertise_client": "tcp://0.0.0.0:1"}, "nobody can connect"),
        ({"insecure": False}, "neither encryption nor authentication"),
    ],
)
def test_a_wrong_setting_is_named_once(tmp_path, flags, words):
    with pytest.raises(SettingsError) as refusal:
        settings(tmp_path, **flags)
    [problem] = refusal.value.problems
    assert words in str(problem)


def test_a_node_tells_no_loopback_address_that_its_own_name_has_and_notices_a_new_one(tmp_path, monkeypatch):
    own = ["10.0.0.1"]
    monkeypatch.setattr(host_lookup, "look_up", {"a": ("127.0.1.1",), "b": ("10.0.0.2",)}.get)
    monkeypatch.setattr(seed_addresses, "FIRST_ANSWER_SECONDS", 60.0)
    monkeypatch.setattr(seed_addresses, "is_own_address", own.__contains__)
    monkeypatch.setattr(seed_addresses, "_source_towards", lambda _: own[0])
    with closing(SeedAddresses(settings(tmp_path))) as addresses:
        assert addresses.with_own_address().advertised_client == "tcp://10.0.0.1:7001"
        assert not addresses.has_moved()
        own[0] = "10.0.0.9"
        assert addresses.has_moved()
        assert addresses.with_own_address().advertised_peer == "tcp://10.0.0.9:7101"
