"""Reads the histograms that nodes report."""

from collections.abc import Sequence
from typing import Final

from kvstore.protocol.metric_names import BOUNDS_SECONDS

MOST: Final = 0.99  # the quantile of the request times that is reported


def quantile(histogram: Sequence[float], share: float = MOST) -> float | None:
    """Estimates the time within which this share of the observations finished; None if there are none.

    Within a bucket, the times count as spread evenly.
    """
    counts = histogram[:-1]  # without the sum
    wanted = share * sum(counts)
    if not wanted:
        return None
    # Observations above the last bound have no known duration, so they count as that bound.
    for least, most, count in zip(
        (0.0, *BOUNDS_SECONDS), (*BOUNDS_SECONDS, BOUNDS_SECONDS[-1]), counts, strict=True
    ):
        if wanted <= count:
            return round(least + (most - least) * wanted / count, 6)
        wanted -= count
    return BOUNDS_SECONDS[-1]
