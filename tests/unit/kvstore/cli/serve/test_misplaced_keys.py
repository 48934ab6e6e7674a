"""`assent --keys FILE node` names a client's key, which must not leave the node open."""

import pytest
from click.testing import CliRunner

from kvstore.cli import cli
from kvstore.system.key_files import ClusterKeys, new_pair, write_client_keys, write_cluster_keys
from tests.unit.kvstore.node.least_settings import CLUSTER


@pytest.mark.parametrize(
    ("typed", "code"),
    [("--keys a.key node", 2), ("--keys a.key node --keys cluster.key", 0), ("--keys= node", 0), ("node", 0)],
)
def test_a_node_is_refused_only_if_a_typed_key_file_leaves_it_without_keys(
    tmp_path, monkeypatch, typed, code
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("kvstore.cli.serve.node.run_node", lambda *_, **__: 0)
    write_cluster_keys(tmp_path / "cluster.key", keys := ClusterKeys(new_pair()))
    write_client_keys(tmp_path / "a.key", keys.root_client())
    words = [*typed.split(), "--name=n1", "--data-dir=data", f"--cluster={CLUSTER}"]
    done = CliRunner().invoke(cli, words, env={"ASSENT_KEYS": "a.key"})
    assert done.exit_code == code, done.output
    assert ("before the word `node`" in done.stderr) == bool(code)
