"""Where assent etcd and assent http listen, and that they serve no other machines unless the user says so.

Nothing is bound here.
"""

import socket

import pytest
from click.testing import CliRunner

from actors import host_lookup
from kvstore.cli import cli, exit_codes
from kvstore.cli.serve import startup
from kvstore.process import listen

OPEN_ADDRESS = "198.51.100.7"


@pytest.fixture
def bound(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The addresses where a command would listen. It ends there."""
    bound: list[str] = []

    def bind(host: str, *_: int) -> None:
        bound.append("0.0.0.0" if host == "0.0.0.0" else host_lookup.bound_address(host))
        raise listen.AddressUnusable("this is a test")

    monkeypatch.setattr(startup, "bind", bind)
    monkeypatch.setattr(startup, "configure", lambda *_: None)
    for command in ("etcd", "http"):  # the signals of the tests stay as they are
        monkeypatch.setattr(f"kvstore.cli.serve.{command}.ending_signals", set)
    monkeypatch.setattr(host_lookup, "_own_addresses", {})
    monkeypatch.setattr(host_lookup, "_loopback_only", set())
    return bound


@pytest.mark.parametrize("command", ["etcd", "http"])
def test_an_address_that_others_can_reach_is_refused_unless_insecure(command: str, bound: list[str]) -> None:
    arguments = [command, "--listen", "0.0.0.0:7399"]
    refused = CliRunner().invoke(cli, arguments)
    assert refused.exit_code == 2 and "can be reached from other machines" in refused.output
    assert bound == []
    CliRunner().invoke(cli, [*arguments, "--insecure"])
    assert bound == ["0.0.0.0"]


@pytest.mark.parametrize("command", ["etcd", "http"])
@pytest.mark.parametrize(
    ("address", "words", "expected"),
    [
        ("127.0.0.1", [], ["127.0.0.1"]),
        (OPEN_ADDRESS, [], []),
        (OPEN_ADDRESS, ["--insecure"], [OPEN_ADDRESS]),
    ],
)
def test_it_waits_for_its_own_name_and_then_refuses_an_open_address_unless_insecure(
    command: str,
    address: str,
    words: list[str],
    expected: list[str],
    bound: list[str],
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    def look_up(host: str, *_: object, **__: object) -> list[tuple[object, ...]]:
        assert host == "proxy.test"
        if "event=waiting_for_own_name host=proxy.test" not in caplog.text:
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, 0))]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(host_lookup, "_has_route", lambda _: True)
    monkeypatch.setattr("kvstore.node.await_own_names.is_own_address", lambda _: True)
    ended = CliRunner().invoke(cli, [command, "--listen", "proxy.test:7399", *words])
    assert bound == expected
    assert ended.exit_code == (exit_codes.ADDRESS_UNUSABLE if expected else exit_codes.USAGE)
    assert expected or f"proxy.test is {OPEN_ADDRESS}" in ended.output
