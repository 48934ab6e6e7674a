"""A node loads only the code that it runs, and all of it before its loop begins.

Code is most of the memory of an idle node. An import in the loop would stall it, and fails if an upgrade has
replaced the files, or if no descriptor is free.
"""

import ast
import subprocess
import sys

from kvstore.client import Client
from kvstore.recipes import Counter, Queue
from tests.harness.process_cluster import ProcessCluster
from tests.unit.project.tree import PACKAGES, ROOT

UNUSED = ("difflib", "email", "importlib.metadata", "kvstore.archive.replay", "kvstore.client")
# The modules of a node that need further ones, but only before the loop begins or in a thread beside it.
NOT_IN_THE_LOOP = {
    "assentd",
    "kvstore.node.certificate_watch",
    "kvstore.node.config.settings",
    "kvstore.node.find_own_cluster",
    "kvstore.node.node",
    "kvstore.node.seeded.process",
    "kvstore.node.seeded.successor_watch",
    "kvstore.node.side_processes",
    "kvstore.system.posix.calls",
    "kvstore.system.this_system",
}


def loaded_by_a_node():
    code = "import sys, kvstore.cli.serve.node, kvstore.node.node; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60)
    assert "kvstore.gateway" in done.stdout.split(), done.stderr
    return set(done.stdout.split())


def needed_late(module):
    """The modules that this one imports lazily, for more than annotations."""
    path = ROOT / module.replace(".", "/")
    nodes = [ast.parse((path / "__init__.py" if path.is_dir() else path.with_suffix(".py")).read_text())]
    lazy, used = {}, set()
    for node in nodes:
        if getattr(node, "is_lazy", False):
            lazy |= {each.asname or each.name: getattr(node, "module", each.name) for each in node.names}
        elif isinstance(node, ast.Name):
            used.add(node.id)
        skipped = getattr(node, "annotation", None), getattr(node, "returns", None)
        nodes += [child for child in ast.iter_child_nodes(node) if child not in skipped]
    return {lazy[name] for name in lazy.keys() & used}


def test_a_node_without_a_source_loads_neither_archives_nor_a_client():
    assert not set(UNUSED) & loaded_by_a_node()


def test_no_code_of_the_loop_needs_a_module_that_is_not_loaded():
    loaded = loaded_by_a_node()
    ours = [name for name in loaded if name.split(".")[0] in PACKAGES and not name.startswith("kvstore.cli")]
    assert {name for name in ours if needed_late(name) - loaded} == NOT_IN_THE_LOOP


def test_a_serving_node_imports_nothing(tmp_path, monkeypatch):
    """This also sees the late imports of Python's own modules."""
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    with ProcessCluster(tmp_path, 1) as cluster, Client(cluster.endpoints, timeout_seconds=60) as client:
        with client.watch("/", prefix=True) as watch, client.lock("/lock"):
            client.put("/a", "1", ttl_seconds=60)
            assert watch.next(60)
        Counter(client, "/counter").add(1)
        Queue(client, "/queue").put("job")
        client.cluster.save_snapshot(tmp_path / "backup")
        client.cluster.clients(cluster.endpoints[0])
        client.delete_tree("/queue")
        before, started, after = cluster.log("n1").read_text().partition("started pid=")
    assert started and "import time:" in before and "import time:" not in after
