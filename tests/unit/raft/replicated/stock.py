"""A replicated class for the tests. `mypy --strict` checks that its callers see the signatures."""

from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag
from typing import Any, NamedTuple, assert_type
from uuid import UUID

from raft import Rehearsal, Replicated, command, query, replicate


class Size(Enum):
    SMALL = 1


class Mode(Flag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: Any
    y: Any = 0


@dataclass(frozen=True, slots=True)
class Label:
    text: Any


@dataclass
class Box:
    content: Any
    tags: list[str] = field(default_factory=list)


# The golden file has these.
LEAVES = (
    *(None, True, 1, 1.0, -0.0, float("inf"), -(2**70), 2**64, "é", "\udc80", b"\0", (), Size.SMALL),
    *(Mode.READ | Mode.WRITE, Decimal("1.10"), UUID(int=5), date(2020, 2, 29), time(1, 2, fold=1)),
    *(datetime(2020, 1, 1, 0, 0, 0, 5, UTC), timedelta(-1, 2, 3), timezone(timedelta(hours=1), "CET")),
)


class SoldOut(Exception):
    def __init__(self, key: str, *, left: int) -> None:
        super().__init__(f"only {left} of {key}")
        self.left = left


class Stock(Replicated):
    def __init__(self) -> None:
        self.items: dict[str, Any] = {}

    @command
    def add(self, key: str, number: int = 1) -> int:
        left: int = self.get(key) or 0
        if left + number < 0:
            raise SoldOut(key, left=left)
        self.items[key] = left + number
        return left + number

    @command
    def put(self, key: str, value: Any) -> Any:
        self.items[key] = value
        return value

    @query
    def get(self, key: str) -> Any:
        return self.items.get(key)


async def typed() -> None:
    with replicate(Stock(), "n1", members={}, storage="") as stock:
        assert_type(stock.add("tea", number=1), int)
        assert_type(await stock.add.aio("tea"), int)
        assert_type(stock.replica.is_leader, bool)
        stock.add(1)  # type: ignore[arg-type]
        await stock.add.aio()  # type: ignore[call-arg]
        assert_type(stock.add.within(1)("tea"), int)
        assert_type(await stock.add.within(1).aio("tea"), int)
        stock.get.within(1).wait(1)  # type: ignore[arg-type]
        await stock.get.local.aio()  # type: ignore[call-arg]
        stock.add.local("tea")  # type: ignore[attr-defined]
    replicate(Stock(), "n1", members={}, storage="", jions=True)  # type: ignore[call-arg]
    assert_type(Rehearsal(Stock, seed=1).at("n1").add("tea"), int)
