"""Lets contenders take steps in random order."""

from kvstore.base.codes import PLACE, WAIT
from kvstore.client.steps import Ask, Change


def go_on(rng, alive):
    """Lets all take steps until nobody can. Returns how many of these steps were wakes."""
    wakes, has_moved = 0, True
    while has_moved:
        has_moved = False
        for one in rng.sample(alive, len(alive)):
            was_waiting = isinstance(one.step, Change) or (
                isinstance(one.step, Ask) and one.step.call.kind == WAIT and one.step.call.body[1] == PLACE
            )
            if one.go_on():
                has_moved = True
                wakes += was_waiting
    return wakes
