"""Writes what a node has measured as text for Prometheus. Knows the series and nothing of HTTP."""

from collections.abc import Iterator, Mapping
from itertools import accumulate
from typing import Any, Final

from prometheus_client import generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from kvstore.protocol.metric_names import BOUNDS_SECONDS, JOB_SERIES, SERIES, Series

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
PREFIX: Final = "assent_"
_BOUNDS: Final = (*(f"{bound:g}" for bound in BOUNDS_SECONDS), "+Inf")
_UP: Final = Series("up", "gauge", "1 if the node has answered")  # without it, all else is missing


def text_of(metrics: Mapping[str, Any] | None) -> bytes:
    """`metrics` is the answer to METRICS, or None if there was none."""
    return generate_latest(_Answer({**(metrics or {}), _UP.name: int(metrics is not None)}))


def without_users(metrics: Mapping[str, Any]) -> dict[str, Any]:
    """Leaves out the series that name users."""
    naming = {series.name for series in SERIES if "user" in series.labels}
    return {name: value for name, value in metrics.items() if name not in naming}


def text_of_jobs(metrics: Mapping[str, Any]) -> bytes:
    return generate_latest(_Answer(metrics))


class _Answer(Collector):
    """Hands the series to the library, which escapes all names that users have chosen."""

    def __init__(self, metrics: Mapping[str, Any]) -> None:
        self._metrics = metrics

    def collect(self) -> Iterator[Metric]:
        for series in (_UP, *SERIES, *JOB_SERIES):
            if series.name in self._metrics:
                yield _family(series, self._metrics[series.name])


def _family(series: Series, value: Any) -> Metric:
    name = series.name if series.name.startswith("process_") else PREFIX + series.name
    if series.kind == "histogram":
        histogram = HistogramMetricFamily(name, series.meaning, labels=series.labels)
        for labels, (*counts, total_seconds) in _labelled(value, len(series.labels)):
            histogram.add_metric(labels, list(zip(_BOUNDS, accumulate(counts), strict=True)), total_seconds)
        return histogram
    make = CounterMetricFamily if series.kind == "counter" else GaugeMetricFamily
    family = make(name, series.meaning, labels=series.labels)
    for labels, number in _labelled(value, len(series.labels)):
        family.add_metric(labels, number)
    return family


def _labelled(value: Any, depth: int, labels: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yields each value of a series with its labels."""
    if depth == 0:
        yield labels, value
        return
    for label, rest in value.items():
        yield from _labelled(rest, depth - 1, (*labels, str(label)))
