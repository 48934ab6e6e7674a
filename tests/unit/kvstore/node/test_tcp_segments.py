"""How many packets a machine has sent, and how many again: as Linux counts them."""

from pathlib import Path

import pytest

from kvstore.node import vitals

SNMP = """\
Ip: Forwarding OutRequests
Ip: 2 99
Tcp: RtoMin OutSegs RetransSegs
Tcp: 200 5000 70
"""
NETSTAT = """\
TcpExt: SyncookiesSent TCPSynRetrans
TcpExt: 0 60
"""


@pytest.fixture
def network(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(vitals, "NETWORK", tmp_path)
    (tmp_path / "snmp").write_text(SNMP)
    (tmp_path / "netstat").write_text(NETSTAT)
    return tmp_path


def test_who_looks_for_a_machine_that_is_down_has_lost_nothing(network: Path) -> None:
    told = vitals.tcp_segments()
    assert told == {"tcp_sent_segments_total": 5000, "tcp_resent_segments_total": 10}


@pytest.mark.parametrize(
    "content", [None, "", "Tcp: OutSegs\nTcp: 5\n", "Tcp: OutSegs\n", "Tcp: OutSegs\nTcp: x"]
)
def test_without_these_counters_nothing_is_said(network: Path, content: str | None) -> None:
    (network / "snmp").unlink()
    if content is not None:
        (network / "snmp").write_text(content)
    assert vitals.tcp_segments() == {}
