"""What Prometheus is told, read again by the library's own parser."""

from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from kvstore.http.monitor.prometheus import text_of
from kvstore.protocol.metric_names import BUCKETS, SERIES, Series

LABEL = 'a "label"\\ of\ntwo lines'


def value_of(series: Series) -> Any:
    value: Any = [1] * (BUCKETS + 1) + [2.5] if series.kind == "histogram" else 3
    for _ in series.labels:
        value = {LABEL: value}
    return value


def parsed(text: bytes) -> dict[str, list[tuple[dict[str, str], float]]]:
    found: dict[str, list[tuple[dict[str, str], float]]] = {}
    for family in text_string_to_metric_families(text.decode()):
        for sample in family.samples:
            found.setdefault(sample.name, []).append((sample.labels, sample.value))
    return found


def test_every_series_is_told_with_its_labels() -> None:
    told = parsed(text_of({series.name: value_of(series) for series in SERIES}))
    for series in SERIES:
        name = series.name if series.name.startswith("process_") else f"assent_{series.name}"
        labels = dict.fromkeys(series.labels, LABEL)
        if series.kind != "histogram":
            assert told.pop(name) == [(labels, 3.0)]
            continue
        assert told.pop(f"{name}_sum") == [(labels, 2.5)]
        assert told.pop(f"{name}_count") == [(labels, BUCKETS + 1.0)]
        buckets = told.pop(f"{name}_bucket")
        assert [count for _, count in buckets] == list(range(1, BUCKETS + 2))
        assert [each["le"] for each, _ in buckets][:3] == ["0.0001", "0.0002", "0.0004"]
        assert buckets[-1][0] == {**labels, "le": "+Inf"}
    assert told == {"assent_up": [({}, 1.0)]}


def test_a_node_that_does_not_answer_is_down() -> None:
    assert parsed(text_of(None)) == {"assent_up": [({}, 0.0)]}
