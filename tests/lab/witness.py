"""`python -m tests.lab.witness status PLAN.json`, or `judge`: what nodes say, heard on a host without faults.

Knows the endpoints of the nodes, the protocol and the client library. `status` writes the status of all nodes
into a file, again and again. `judge` reads the history of a round and what each node has, judges the round,
and writes the verdict. Both are processes on a host of the lab: nobody else reaches the nodes.
"""

import asyncio
import os
import sys
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

import zmq

from kvstore import protocol
from kvstore.client import AsyncClient, Client
from kvstore.client.engine.wire.credentials import encrypt
from kvstore.client.range_results import decode_range
from kvstore.errors import AssentError, SpaceExceeded
from kvstore.system.key_files import read_client_keys
from tests.lab.files import read_whole, write_whole
from tests.lab.judge import Content, Evidence, Statuses, complaints_of, silences
from tests.lab.records import outcomes, read_round, write_changes
from tests.lab.report import MIN_SILENCE_SECONDS

STATUS_SECONDS = 0.15  # between two looks at all nodes
ANSWER_SECONDS = 0.5  # for a status
# For an answer once all is healed, which takes some milliseconds. It only ends a judge that hangs: a call
# needs some deadline, and no promise of the product has this number.
PATIENCE_SECONDS = 60.0
READS_AT_ONCE = 64


@dataclass(frozen=True, slots=True)
class Plan:
    """What a witness is told when it starts."""

    endpoints: dict[str, str]  # by node
    answer: str  # the file that it writes
    directory: str = ""  # where the histories are
    round: int = 0
    base: str = ""
    first_revision: int = 0
    heard_revision: int = 0
    is_last: bool = False


@dataclass(slots=True)
class Verdict:
    """What is left of a round once it is judged."""

    complaints: dict[str, list[str]] = field(default_factory=dict)  # by check
    counts: dict[str, int] = field(default_factory=dict)
    silences: list[tuple[float, float]] = field(default_factory=list)
    next_revision: int = 0  # with which the next round begins


# ---------------------------------------------------------------- status


def report_status(plan: Plan) -> None:
    """Until the lab ends this process."""
    names = {endpoint: name for name, endpoint in plan.endpoints.items()}
    statuses = Statuses()
    with Client(list(names)) as client:
        while True:
            asked_at = time.monotonic()
            found = client.status_all(timeout_seconds=ANSWER_SECONDS)
            for status in filter(None, found.values()):
                statuses.note(status)
            nodes = {names[endpoint]: status and status._asdict() for endpoint, status in found.items()}
            answer = {"asked_at": asked_at, "nodes": nodes, "complaints": statuses.complaints}
            write_whole(Path(plan.answer), answer)
            time.sleep(STATUS_SECONDS)


# ---------------------------------------------------------------- the verdict


async def judge(plan: Plan) -> Verdict:
    base = plan.base.encode()
    async with AsyncClient(list(plan.endpoints.values()), timeout_seconds=PATIENCE_SECONDS) as client:
        if plan.is_last:
            await _leases_end(client)
        last = (await client.prefix(base, count_only=True)).revision
        contents = await _contents(client, base + b"/", range(plan.first_revision, last + 1))
        found = read_round(Path(plan.directory).glob(f"{plan.round:04}-*.history"))
        evidence = Evidence(base, plan.first_revision, contents, found, plan.heard_revision)
        evidence.states = _states(plan.endpoints, last)
        verdict = Verdict(complaints_of(evidence))
        if verdict.complaints:
            write_changes(Path(plan.directory) / f"{plan.round:04}.changes", evidence.changes())
        verdict.counts = dict(outcomes(found.calls)) | {
            "follower": len(found.watches),
            "event": sum(len(watch.events()) for watch in found.watches),
            "undecided": evidence.undecided,
            "revision": len(contents) - 1,
        }
        verdict.silences = silences(found.calls, MIN_SILENCE_SECONDS)
        await client.delete_tree(base)
        verdict.next_revision = await _write(client, "/lab/rounds", str(plan.round))
        await client.compact(verdict.next_revision)
    return verdict


async def _write(client: AsyncClient, key: str, value: str) -> int:
    """Returns the revision. A disk that was full a moment ago may still refuse what grows the store."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            try:
                return (await client.put(key, value)).revision
            except SpaceExceeded:
                await asyncio.sleep(0.2)


async def _leases_end(client: AsyncClient) -> None:
    """Nobody renews any. Raises TimeoutError if one stays."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while (await client.leases()).ids:
            await asyncio.sleep(0.1)


async def _contents(client: AsyncClient, prefix: bytes, revisions: Sequence[int]) -> list[Content]:
    """Read without any watch, as of each revision."""
    found: list[Content] = []
    for first in range(0, len(revisions), READS_AT_ONCE):
        asked = [
            client.prefix(prefix, revision=revision) for revision in revisions[first : first + READS_AT_ONCE]
        ]
        found += [{item.key: item for item in page.items} for page in await asyncio.gather(*asked)]
    return found


def _states(endpoints: dict[str, str], revision: int) -> dict[str, Content]:
    """What each node has at this revision. A node that has not reached it is asked again."""
    return {name: _state(endpoint, revision) for name, endpoint in endpoints.items()}


def _state(endpoint: str, revision: int) -> Content:
    """Asks this very node: a client would go to another one if it does not serve."""
    until = time.monotonic() + PATIENCE_SECONDS
    body = protocol.range_body(*protocol.prefix_range(b""), revision=revision)
    with zmq.Context() as context, context.socket(zmq.DEALER) as socket:
        socket.linger = 0
        socket.setsockopt(zmq.IPV6, 1)
        if path := os.environ.get("ASSENT_KEYS"):  # which the clients of this process use, too
            keys = read_client_keys(path)
            encrypt(socket, keys, keys.cluster_keys[0])
        socket.connect(endpoint)
        while time.monotonic() < until:
            socket.send(protocol.encode_request(protocol.STALE_READ, 1, 2000, [body]))
            if socket.poll(2000):
                reply = protocol.decode_reply(socket.recv())
                if isinstance(reply, protocol.Results):
                    [result] = protocol.split_results(reply.blob, reply.request_count)
                    if result[0] == protocol.OK:
                        return {item.key: item for item in decode_range(result).items}
            time.sleep(0.1)
    raise TimeoutError(f"{endpoint} does not say what it has at revision {revision}")


def main() -> None:
    task, path = sys.argv[1:]
    plan = Plan(**read_whole(Path(path)))
    if task == "status":
        report_status(plan)
        return
    try:
        verdict = asyncio.run(judge(plan))
    except (AssentError, TimeoutError) as error:
        # All faults are over, so an answer was owed.
        verdict = Verdict({"answers": [f"no answer after all was healed: {error!r}"]})
    write_whole(Path(plan.answer), asdict(verdict))


if __name__ == "__main__":
    main()
