"""The rule by which several owners share a limit, so that none can use it up for the others. Pure.

Fixed shares would waste the room of idle owners, and one common limit would let one owner starve the rest.
Network switches share their buffers by dynamic thresholds (Choudhury and Hahne): an owner may hold a multiple
of what is still free. Here that rule holds only beyond the limit. The total never exceeds
`with_reserve(limit)`.
"""


def with_reserve(limit: int) -> int:
    """Returns the most that all owners together can ever hold."""
    return limit + limit // 2


def has_room(own: int, total: int, limit: int, weight: int = 2) -> bool:
    """Tells whether an owner may hold `own`, if all then hold `total`.

    Up to the limit, everybody may. Beyond it lies a reserve of half the limit, and an owner may hold `weight`
    times what is left of the reserve. So the largest owners are refused first, and some room always stays.
    An owner that is alone gets exactly the limit with a weight of 2, and a fifth more with a weight of 4.
    """
    return total <= limit or own <= weight * (with_reserve(limit) - total)
