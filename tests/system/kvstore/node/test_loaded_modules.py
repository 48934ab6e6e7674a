"""A node loads only the code that it runs, because code is most of the memory of an idle one."""

import subprocess
import sys

UNUSED = ("difflib", "email", "importlib.metadata", "kvstore.archive.replay", "kvstore.client")


def test_a_node_without_a_source_loads_neither_archives_nor_a_client():
    code = "import sys, kvstore.cli.serve.node, kvstore.node.node; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60).stdout
    assert "kvstore.gateway" in loaded.split()
    assert not set(UNUSED) & set(loaded.split())
