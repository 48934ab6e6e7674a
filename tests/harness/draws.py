"""Divides the draws of a costly random test between `.ci/run` and `make full`."""

from collections.abc import Sequence
from math import ceil

import pytest


def draws(seeds: Sequence[object]) -> list[object]:
    """Parameters of which `.ci/run` has the first quarter, and only `make full` the rest."""
    quick = ceil(len(seeds) / 4)
    return [*seeds[:quick], *(pytest.param(seed, marks=pytest.mark.nightly) for seed in seeds[quick:])]
