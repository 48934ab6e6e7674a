"""Prepares the programs of docs/zeromq.md, for the page's tests and its campaign."""

from __future__ import annotations

import subprocess

from tests.docs.markdown import ROOT

PAGE = ROOT / "docs" / "zeromq.md"
EXAMPLE = ROOT / "examples" / "plain_zeromq.py"
MODULE = ROOT / "examples" / "plain_zeromq.mjs"
PACKAGES = ("zeromq@6.8.0", "smol-toml@1.3.1")


def pointed_at(nodes, code):
    """Replaces the page's addresses. Each node is a pair of a client endpoint and a watch endpoint."""
    for number in range(3):
        for port, endpoint in zip((7001, 7201), nodes[number % len(nodes)], strict=True):
            for quote in "\"'":
                code = code.replace(f"tcp://127.0.0.1:{port + number}{quote}", endpoint + quote)
    return code


def install_packages(directory):
    options = "--loglevel", "error", "--no-audit", "--no-fund", "--ignore-scripts"
    subprocess.run(["npm", "install", "--prefix", directory, *options, *PACKAGES], check=True, timeout=200)
