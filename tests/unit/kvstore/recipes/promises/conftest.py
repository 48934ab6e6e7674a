"""A world for each seed. ASSENT_WORLD_SEEDS says how many there are."""

import pytest

from tests.harness.client_world import SEEDS, new_world
from tests.harness.draws import draws


@pytest.fixture(params=draws(SEEDS))
def world(request):
    with new_world(f"{request.node.name} {request.param}") as world:
        yield world
