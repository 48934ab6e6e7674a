"""Prepares the programs of docs/zeromq.md, for the page's tests and its campaign."""

from tests.promises.docs.markdown import ROOT

PAGE = ROOT / "docs" / "zeromq.md"
EXAMPLE = ROOT / "examples" / "plain_zeromq.py"


def pointed_at(nodes, code):
    """Replaces the page's addresses. Each node is a pair of a client endpoint and a watch endpoint."""
    for number in range(3):
        for port, endpoint in zip((7001, 7201), nodes[number % len(nodes)], strict=True):
            for quote in "\"'":
                code = code.replace(f"tcp://127.0.0.1:{port + number}{quote}", endpoint + quote)
    return code
