"""Counts the TCP packets that this machine has sent, and those that it resent because they were lost.

Knows the files in which Linux counts them. A container has a network of its own, and so counts of its own.
"""

from pathlib import Path
from typing import Final

NETWORK: Final = Path("/proc/self/net")  # also there with ProcSubset=pid of systemd


def tcp_segments() -> dict[str, object]:
    """Returns series for METRICS; an empty dict on systems other than Linux."""
    try:
        tcp = _counts("snmp", "Tcp:")
        # The first packet to a machine that is down is sent again and again. It does not count as lost.
        openings = _counts("netstat", "TcpExt:")["TCPSynRetrans"]
        return {
            "tcp_sent_segments_total": tcp["OutSegs"],
            "tcp_resent_segments_total": max(0, tcp["RetransSegs"] - openings),
        }
    except OSError, KeyError, ValueError:
        return {}


def _counts(file: str, group: str) -> dict[str, int]:
    """A group has two lines: one with the names, and one with the numbers."""
    lines = (NETWORK / file).read_text(encoding="ascii").splitlines()
    names, numbers = (line.split()[1:] for line in lines if line.startswith(group))
    return dict(zip(names, map(int, numbers), strict=True))
