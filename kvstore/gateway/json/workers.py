"""The operations of a worker that keeps one lease for many jobs: `work` and `await_job`. Pure.

Mistakes raise ValueError.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgpack

from kvstore import protocol
from kvstore.base.codes import WORK
from kvstore.gateway.json import rendering
from kvstore.gateway.json.locks import checked_name
from kvstore.gateway.json.parsing import check_range, convert_fields
from kvstore.gateway.json.recipes import FAILURE_FIELDS, check_claim, failure_of, job_fields, write
from kvstore.gateway.json.rendering import BOOLEANS, Translation, text_of
from kvstore.protocol.locks import WAITING, place_body
from kvstore.protocol.recipes import AGAIN, DONE, JOB_KEY_BYTES, MAX_BATCH, End, encode_ends

_NO_ROOM: Final = rendering.failure(
    protocol.OUTCOME_UNKNOWN, "the node has no room for the answer now: repeat the request"
)


def work(
    name: bytes, lease: int, count: int = 0, joins: bool = False, ends: Sequence[dict[str, Any]] = ()
) -> Translation:
    check_range("count", count, 0, MAX_BATCH)
    if len(ends) > MAX_BATCH:
        raise ValueError(f"ends has at most {MAX_BATCH} items")
    name, encoded = checked_name(name, JOB_KEY_BYTES), encode_ends(map(_end, ends))
    return write(JsonWork(), WORK, name, lease, count, int(joins), encoded)


def _end(fields: dict[str, Any]) -> End:
    if (op := fields.pop("op", None)) not in ("done", "fail"):
        raise ValueError("in ends, op must be done or fail")
    convert_fields(f"{op} in ends", fields, ["job", "token"], FAILURE_FIELDS if op == "fail" else [])
    check_claim(job := fields.pop("job"), token := fields.pop("token"))
    return (job, token, DONE, 0, "") if op == "done" else (job, token, *failure_of(**fields))


@dataclass(slots=True)
class JsonWork:
    """A write whose answer may be long. As a request with steps, it gets the bounds of a long read."""

    has_written: bool = False

    def next_step(self, result: bytes) -> None:
        self.has_written = True

    def pending(self) -> bytes:
        """In place of a refusal, whose `retry` would promise that nothing was applied."""
        return _NO_ROOM

    def __call__(self, result: bytes) -> Iterator[bytes]:
        _, revision, state, place, ended, jobs, claims = msgpack.unpackb(result)
        fields = revision, BOOLEANS[state == AGAIN], place, b",".join([BOOLEANS[each] for each in ended])
        yield b'{"ok":true,"revision":%d,"more":%b,"place":%d,"ended":[%b],"jobs":[' % fields
        for number, (token, job_id, value, attempt, death) in enumerate(jobs):
            yield from job_fields(b",{" if number else b"{", token, job_id, value, attempt, death, b"}")
        yield b'],"claims":['
        for number, (job_id, token) in enumerate(claims):
            yield b'%b{"job":%b,"token":%d}' % (b"," if number else b"", text_of(job_id), token)
        yield b"]"


def await_job(name: bytes, lease: int, place: int, wait: int = 0) -> Translation:
    body = place_body(checked_name(name, JOB_KEY_BYTES), 0, lease, place, wait * 1000)
    return protocol.READ, body, JsonPlace()


@dataclass(slots=True)
class JsonPlace:
    """A request whose only step is a read that `waiting/locks.py` keeps."""

    has_written: bool = False

    def next_step(self, result: bytes) -> None:
        return None

    def pending(self) -> bytes:
        raise AssertionError("only a request that has written is pending")

    def __call__(self, result: bytes) -> Iterator[bytes]:
        """A worker also goes on if its place is gone, or if those before it leave a job untaken."""
        _, revision, state, _ = msgpack.unpackb(result)
        yield b'{"ok":true,"revision":%d,"is_ready":%b' % (revision, BOOLEANS[state != WAITING])
