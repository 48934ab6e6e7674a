"""The tables of the manual, and the chart's schema, say what the rows in the source say."""

import pytest

from kvstore.node.config.settings import ROWS, SettingsError, load_settings
from tests.promises.docs import tables
from tests.unit.project.tree import ROOT

# With these, the setting under test alone decides whether a node starts.
BESIDE = {
    "heartbeat_interval_ms": {"election_timeout_ms": 1333},
    "election_timeout_ms": {"heartbeat_interval_ms": 5},
}


@pytest.mark.parametrize("name", tables.FILES)
def test_the_file_is_what_make_tables_writes(name):
    text = (ROOT / name).read_text(encoding="utf-8")
    assert tables.FILES[name](text) == text, "run `make tables`"


@pytest.mark.parametrize("row", [row for row in ROWS if row.kind.bounds], ids=lambda row: row.name)
def test_a_node_takes_exactly_the_range_of_the_table(row, tmp_path):
    given = {"seeds": "127.0.0.1", "name": "n1", "data_dir": str(tmp_path), "peer": "127.0.0.1:7101"}
    given |= BESIDE.get(row.name, {})
    least, most = row.kind.bounds
    for value in least, most:
        assert getattr(load_settings(given | {row.name: value}, {}), row.name) == value
    for value in least - 1, most + 1:
        with pytest.raises(SettingsError):
            load_settings(given | {row.name: value}, {})
