"""A node whose own name is known a moment after its start, without a name service or a clock."""

import logging
import socket
from pathlib import Path

import pytest

from actors import host_lookup
from kvstore.cli import exit_codes
from kvstore.node.await_own_names import WAIT_SECONDS, OwnNameUnknown, await_own_names
from kvstore.node.config.settings import NodeSettings, SettingsError, load_settings


class Names:
    """A name service that knows store-0 from a certain time on. Time passes only while the node sleeps.

    With `old_address` it answers that one before."""

    def __init__(
        self,
        monkeypatch: pytest.MonkeyPatch,
        known_at: float,
        old_address: str = "",
        address: str = "127.0.0.1",
    ) -> None:
        self.now = 0.0
        self.address = address
        self.known_at = known_at
        self.old_address = old_address
        self.is_stopping = False
        monkeypatch.setattr(socket, "getaddrinfo", self._look_up)

    def _look_up(self, host: str, *_: object, **__: object) -> list[tuple[object, ...]]:
        assert host == "store-0", f"{host} needs no look-up"
        address = self.old_address if self.now < self.known_at else self.address
        if not address:
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, 0))]

    def _sleep(self, seconds: float) -> None:
        self.now += seconds

    def wait(self, settings: NodeSettings) -> bool:
        return await_own_names(settings, lambda: self.is_stopping, clock=lambda: self.now, sleep=self._sleep)


@pytest.fixture(autouse=True)
def nothing_known(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_lookup, "_own_addresses", {})
    monkeypatch.setattr(host_lookup, "_loopback_only", set())


@pytest.fixture
def settings(tmp_path: Path) -> NodeSettings:
    flags = {
        "name": "n1",
        "data_dir": str(tmp_path),
        "cluster": "n1=tcp://store-0:7101,n2=tcp://store-1:7101",
        "client": "tcp://127.0.0.1:7001",
        "watch": "tcp://lo:7201",  # the name of a network interface
        "insecure": True,
    }
    return load_settings(flags, {}, None)


def test_a_port_is_opened_where_the_name_led_though_another_server_has_the_old_address_again(
    monkeypatch: pytest.MonkeyPatch, settings: NodeSettings
) -> None:
    service = Names(monkeypatch, known_at=0.0)
    assert service.wait(settings)
    service.address = "198.51.100.7"
    assert host_lookup.bound_address("store-0") == "127.0.0.1"


@pytest.mark.parametrize("old_address", ["", "198.51.100.7"])  # it may still have that of another machine
def test_a_node_waits_for_its_own_name_and_says_so_once(
    monkeypatch: pytest.MonkeyPatch,
    settings: NodeSettings,
    caplog: pytest.LogCaptureFixture,
    old_address: str,
) -> None:
    monkeypatch.setattr(socket, "if_nameindex", lambda: [(1, "lo")])
    names = Names(monkeypatch, 3.0, old_address)
    with caplog.at_level(logging.WARNING):
        assert names.wait(settings)
    assert names.now == 3.0
    waiting, loopback = caplog.messages
    assert waiting == "event=waiting_for_own_name host=store-0 endpoint=tcp://store-0:7101"
    assert loopback.startswith("event=own_name_is_loopback ")


def test_a_node_opens_its_ports_though_the_name_server_has_fallen_silent_meanwhile(
    monkeypatch: pytest.MonkeyPatch, settings: NodeSettings
) -> None:
    assert Names(monkeypatch, known_at=0.0).wait(settings)
    Names(monkeypatch, known_at=float("inf"))
    assert host_lookup.bound_address("store-0") == "127.0.0.1"
    monkeypatch.setattr(
        host_lookup, "is_own_address", lambda address: False
    )  # the machine has another one now
    with pytest.raises(OSError, match="unknown"):
        host_lookup.bound_address("store-0")


def test_a_node_outwaits_two_caches_that_keep_its_old_address(
    monkeypatch: pytest.MonkeyPatch, settings: NodeSettings
) -> None:
    assert Names(monkeypatch, known_at=61.0, old_address="192.0.2.1").wait(settings)


def test_a_name_that_stays_unknown_ends_the_node_with_a_code_for_another_start(
    monkeypatch: pytest.MonkeyPatch, settings: NodeSettings
) -> None:
    names = Names(monkeypatch, known_at=float("inf"))
    with pytest.raises(OwnNameUnknown, match="tcp://store-0:7101") as ended:
        names.wait(settings)
    assert names.now == WAIT_SECONDS
    assert exit_codes.code_of(ended.value) == exit_codes.GENERAL


def test_a_node_that_waits_for_its_name_can_be_stopped(
    monkeypatch: pytest.MonkeyPatch, settings: NodeSettings
) -> None:
    names = Names(monkeypatch, known_at=float("inf"))
    names.is_stopping = True
    assert not names.wait(settings)


OPEN_ADDRESS = "198.51.100.7"


@pytest.fixture
def without_keys(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> NodeSettings:
    """Of a node that only this machine may reach, read while its name is unknown."""
    Names(monkeypatch, known_at=float("inf"))
    flags = {
        "name": "n1",
        "data_dir": str(tmp_path),
        "cluster": "n1=tcp://store-0:7101",
        "client": "ipc://client",
        "watch": "ipc://watch",
    }
    return load_settings(flags, {}, None)


def test_a_node_without_keys_waits_for_its_name_too(
    monkeypatch: pytest.MonkeyPatch, without_keys: NodeSettings
) -> None:
    names = Names(monkeypatch, known_at=3.0)
    assert names.wait(without_keys)
    assert names.now == 3.0


def test_a_node_without_keys_ends_if_its_name_turns_out_to_lead_to_an_open_address(
    monkeypatch: pytest.MonkeyPatch, without_keys: NodeSettings
) -> None:
    monkeypatch.setattr("kvstore.node.await_own_names.is_own_address", lambda address: True)
    names = Names(monkeypatch, known_at=3.0, address=OPEN_ADDRESS)
    with pytest.raises(SettingsError, match=f"store-0 is {OPEN_ADDRESS}.*expected --keys") as ended:
        names.wait(without_keys)
    assert exit_codes.code_of(ended.value) == exit_codes.USAGE


def test_a_node_without_keys_never_listens_where_its_name_leads_later(
    monkeypatch: pytest.MonkeyPatch, without_keys: NodeSettings
) -> None:
    """A node that waits to be added may open its ports hours after it has found its name."""
    assert Names(monkeypatch, known_at=0.0).wait(without_keys)
    assert host_lookup.bound_address("store-0") == "127.0.0.1"
    Names(monkeypatch, known_at=0.0, address=OPEN_ADDRESS)
    monkeypatch.setattr(host_lookup, "is_own_address", lambda address: True)
    with pytest.raises(OSError, match=f"store-0 is {OPEN_ADDRESS} now, which other machines can reach"):
        host_lookup.bound_address("store-0")


@pytest.mark.parametrize(
    ("addresses", "bound", "warnings"),
    [(("127.0.1.1", "10.0.0.3"), "127.0.1.1", 1), (("10.0.0.3",), "10.0.0.3", 0)],
)
def test_a_node_warns_if_it_binds_its_name_where_no_other_machine_reaches_it(
    monkeypatch, settings, caplog, addresses, bound, warnings
) -> None:
    """Debian writes 127.0.1.1 into /etc/hosts."""
    monkeypatch.setattr(host_lookup, "look_up", lambda host: addresses)
    monkeypatch.setattr(host_lookup, "is_own_address", lambda address: True)
    monkeypatch.setattr("kvstore.node.await_own_names.is_own_address", lambda address: True)
    assert Names(monkeypatch, known_at=0.0).wait(settings)
    assert host_lookup.bound_address("store-0") == bound
    assert caplog.text.count("event=own_name_is_loopback host=store-0 address=127.0.1.1") == warnings
