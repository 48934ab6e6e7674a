"""Ports that a node may not get back when it is started again."""

import logging
import socket

import pytest

from kvstore.node.ephemeral_port_warning import outgoing_ports, warn_of_outgoing_ports


def test_a_port_that_the_system_gives_away_is_named(caplog: pytest.LogCaptureFixture) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        given = f"tcp://127.0.0.1:{listener.getsockname()[1]}"  # chosen as for an outgoing connection
    kept = f"tcp://127.0.0.1:{outgoing_ports()[0] - 1}"
    with caplog.at_level(logging.WARNING):
        warn_of_outgoing_ports([kept, "ipc:///run/assent.sock"])
        assert not caplog.records
        warn_of_outgoing_ports([kept, given])
    [record] = caplog.records
    assert f"endpoints={given} " in record.getMessage()
