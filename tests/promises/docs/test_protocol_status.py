"""docs/protocol.md against a running cluster: the fields of STATUS, each with its type, and no other.

The series of METRICS are compared with the table from which all programs have their names.
"""

import re

from kvstore.protocol.metric_names import BUCKETS, SERIES
from tests.harness.memory_cluster import MemoryCluster
from tests.promises.docs.markdown import ROOT, section

PAGE = ROOT / "docs" / "protocol.md"
ROW = re.compile(r"^\| (`\w+`(?:, `\w+`)*) \| ([\w ]+) \| .+ \|$", re.MULTILINE)
TYPES = {
    "str": (str,),
    "str or nil": (str, type(None)),
    "int": (int,),
    "float": (float,),
    "bool": (bool,),
    "array": (list, tuple),
    "map": (dict,),
    "map or nil": (dict, type(None)),
}


def documented() -> dict[str, str]:
    rows = [
        (name.strip("`"), kind)
        for names, kind in ROW.findall(section(PAGE, "11."))
        for name in names.split(", ")
    ]
    fields = dict(rows)
    assert len(fields) == len(rows), "a field is there twice"
    return fields


def test_a_node_sends_the_documented_fields_and_no_other() -> None:
    cluster = MemoryCluster(seed=5)
    young = cluster.status("n1")  # knows of no leader and of no other node yet
    leader = cluster.leader()
    cluster.run(2.0)
    fields = documented()
    for status in (young, *map(cluster.status, cluster.names)):
        assert sorted(status) == sorted(fields)
        wrong = {name: value for name, value in status.items() if type(value) not in TYPES[fields[name]]}
        assert wrong == {}
    assert young["leader"] is None and young["peers"] == {}
    follower = next(name for name in cluster.names if name != leader)
    assert cluster.status(follower)["leader_client"] == cluster.status(leader)["client_endpoint"]
    assert {cluster.status(name)["cluster_id"] for name in cluster.names} == {f"{7:016x}"}


def test_the_kind_of_each_series_of_metrics_is_documented() -> None:
    """The labels are in reference/metrics.md, whose table test_tables.py checks."""
    assert str(BUCKETS + 2) in section(PAGE, "18.").partition("\n")[2].split()
    for series in SERIES:
        is_histogram = series.name.endswith("_seconds") and series.name != "process_start_time_seconds"
        kind = "histogram" if is_histogram else "counter" if series.name.endswith("_total") else "gauge"
        assert series.kind == kind, series.name
