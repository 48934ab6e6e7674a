"""A number that many clients change.

May know: steps and transactions. The key `<name>` has the number in decimal digits. It is changed only if it
is still as it was read. Otherwise the client tries again, now and then after a random pause.
The callers of one client take turns, so only different clients collide.
"""

from __future__ import annotations

from kvstore.client.arguments import wrong
from kvstore.client.faces import Face, both_faces
from kvstore.client.steps import FOREVER, Steps
from kvstore.errors import AssentError
from kvstore.recipes.local_line import Caller, Line
from kvstore.recipes.recipe_base import Recipe, numbers_of, pause_after, read, replace


class Counter(Recipe[Face]):
    """An integer that is stored under the key `name` and starts at 0. No change is lost.

    It is an ordinary key. So `assent revert`, `assent undo` and a restore set it back, and it then gives
    numbers a second time. Keep it outside the paths that you revert, and add a safe margin after a restore.
    """

    @both_faces
    def value(self) -> Steps[int]:
        """Returns the number."""
        return sum(numbers_of((yield from read(self._name))))

    @both_faces
    def add(self, number: int = 1) -> Steps[int]:
        """Adds a number, which may be negative, and returns the sum.

        After an error of the kind MaybeApplied, nobody knows whether it was added.
        """
        if type(number) is not int:
            raise TypeError(wrong("number", number, "a whole number"))
        line, caller = Line.of(self._client, self._name), Caller(self._client)
        try:
            line.join(caller)
            yield from line.wait(caller, lambda: FOREVER)
            return (yield from self._add(number))
        except AssentError:
            for other in line.callers():  # in an outage, they must not wait for one timeout after the other
                line.send_away(other)
            raise
        finally:
            line.leave(caller)

    def _add(self, number: int) -> Steps[int]:
        seen = yield from read(self._name)
        attempts = 0
        while True:
            attempts += 1
            total = sum(numbers_of(seen)) + number
            is_done, seen = yield from replace(self._name, seen, str(total))
            if is_done:
                return total
            yield pause_after(attempts)
