"""Answers LEASE_LIST and LEASE_OWNERS in steps, since there may be millions of leases.

May know: the state, and the rights of a reader. A list of all leases is of one moment.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from itertools import batched
from typing import Any, Final

import msgpack

from kvstore.base.codes import MAY_LOCK, OK
from kvstore.state_machine.rights import Rights
from kvstore.state_machine.state import State

_STEP_KEYS: Final = 4096  # that one step of a read looks at
_STEP_BLOCKS: Final = 32  # of the table of leases

_packer = msgpack.Packer()
_pack: Callable[[Any], bytes] = _packer.pack
_array_head: Callable[[int], bytes] = _packer.pack_array_header


class _Ids:
    """An array that is encoded piece by piece."""

    def __init__(self) -> None:
        self.count = 0
        self._pieces: list[bytes] = []

    def extend(self, ids: list[int]) -> None:
        self.count += len(ids)
        self._pieces.append(_pack(ids)[len(_array_head(len(ids))) :])

    def encoded(self) -> list[bytes]:
        return [_array_head(self.count), *self._pieces]


def list_in_steps(state: State, after: int = 0, limit: int = 0, flags: int = 0) -> Iterator[bytes | None]:
    """Lists the ids above `after`; `limit` 0 is none. The answer to a read with a limit also counts all."""
    leases, revision, found = state.leases, state.store.revision, _Ids()
    leases.follow(revision)
    ending = [_pack(len(leases))] if limit else []
    pieces: Iterable[list[int]]
    if flags & MAY_LOCK:
        pieces = [sorted([*leases.ordinary_ids(), *filter(leases.is_of_key, state.store.contenders.leases)])]
    else:
        blocks = (block for block in leases.frozen_blocks() if block.ids and block.ids[-1] > after)
        pieces = (block.ids.tolist() for block in blocks)
    for count, ids in enumerate(pieces, 1):
        first = bisect_right(ids, after)
        found.extend(ids[first : first + limit - found.count if limit else None])
        if limit and found.count == limit:
            break
        if count % _STEP_BLOCKS == 0:
            yield None
    yield b"".join([_array_head(3 + len(ending)), _pack(OK), _pack(revision), *found.encoded(), *ending])


def all_owners_in_steps(state: State) -> Iterator[bytes | None]:
    revision, by_owner = state.store.revision, defaultdict[int, _Ids](_Ids)
    for count, blocks in enumerate(batched(state.leases.frozen_blocks(), _STEP_BLOCKS, strict=False)):
        if count:
            yield None
        some: defaultdict[int, list[int]] = defaultdict(list)
        for block in blocks:
            for lease, owner in zip(block.ids, block.owners):
                some[owner].append(lease)
        for owner, ids in some.items():
            by_owner[owner].extend(ids)
    parts = [_array_head(3), _pack(OK), _pack(revision), _array_head(len(by_owner))]
    for owner in sorted(by_owner):
        parts += _array_head(2), _pack(state.users.name_of(owner)), *by_owner[owner].encoded()
    yield b"".join(parts)


def owners_in_steps(state: State, ids: list[int], rights: Rights | None) -> Iterator[bytes | None]:
    """Who may read a key may know whose lease it has: it may be a lock."""
    if rights is not None and not rights.operates:
        known, keys = [], 0
        for lease in ids:
            held = state.store.leased_keys(lease)
            if rights.may_use(state.leases.owner_of(lease)) or any(map(rights.reads.has, held)):
                known.append((lease, state.leases.owner_of(lease)))
            keys += len(held)
            if keys > _STEP_KEYS:
                keys = 0
                yield None
        ids = [lease for lease, owner in known if state.leases.owner_of(lease) == owner]
    by_owner: dict[int, list[int]] = {}
    for lease in filter(state.leases.__contains__, ids):
        by_owner.setdefault(state.leases.owner_of(lease), []).append(lease)
    items = [(state.users.name_of(owner), by_owner[owner]) for owner in sorted(by_owner)]
    yield _pack((OK, state.store.revision, items))
