"""Python evaluates annotations only on demand, so they may name what only a type checker imports."""

from typing import TYPE_CHECKING  # noqa: TID251

from kvstore.recipes.schedules.function import _takes_run

if TYPE_CHECKING:
    from assentd import Run


def test_a_scheduled_function_gets_its_run():
    def job(run: Run) -> None: ...

    assert _takes_run(job)
