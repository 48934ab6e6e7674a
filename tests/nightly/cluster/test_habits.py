"""Some seeds of the search for harmful habits of ZeroMQ clients. `make campaign NAME=garbage` tries more."""

import pytest

from tests.system.cluster.habit_search import habits_of, has_keys, site_for
from tests.system.cluster.habits import SUBSCRIBERS


# Release 0.6 fails with 22 (a routing id twice), 183 (a predecessor's answer), 82 (an XSUB with an envelope),
# 7 (a pipeline of large puts), and with the envelopes of 21 and 17.
@pytest.mark.parametrize("seeds", [(21, 22, 183, 82, 7), (17, 30)], ids=["without keys", "with keys"])
def test_no_habit_harms_a_node_or_another_client(seeds):
    with site_for(seeds[0]) as site:
        for seed in seeds:
            site.run(seed)
    # These habits wait for every answer. Events come on top, and an encrypted node may refuse a routing id.
    patient = [
        habit.requests
        for seed in seeds
        for habit in habits_of(seed)
        if habit.leaves == "answered" and habit.is_modest and habit.style not in SUBSCRIBERS
        if not (habit.routing_id and has_keys(seeds[0]))
    ]
    assert site.checked >= sum(patient) > 0
