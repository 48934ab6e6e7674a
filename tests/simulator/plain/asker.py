"""A program that speaks JSON, and repeats each request at any node until it has a final answer."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any

from actors import MemoryClient
from kvstore.base.codes import QUOTA_TEXT
from tests.simulator.model import Record
from tests.simulator.tracing import Violation
from tests.simulator.workload import ATTEMPT_TIMEOUTS, BACKOFF_SECONDS, Workload

Fields = dict[str, Any]
FORGETFUL = "sequence_forgotten", "session_expired"


def record_of(item: Fields) -> Record:
    numbers = (item[name] for name in ("create_revision", "mod_revision", "version", "lease"))
    return [item["key"].encode(), item["value"].encode(), *numbers]


@dataclass(slots=True, eq=False)
class Request:
    fields: Fields
    on_answer: Callable[[Fields], None]
    errors: tuple[str, ...]  # the final errors that it may get
    answer: Fields | None = None


class Asker:
    """Keeps its connections, and matches answers by `id`."""

    def __init__(self, workload: Workload, name: str, rng: Random, public_key: bytes = b"") -> None:
        self.name = name
        self.pending: list[Request] = []
        self._workload = workload
        self._cluster = workload.cluster
        self._schedule = workload.cluster.schedule
        self._model = workload.oracles.model
        self._rng = rng
        self._public_key = public_key
        self._links: dict[str, MemoryClient] = {}
        self._sent: list[Request] = []  # by id

    def begin(self) -> None:
        """Asks the next requests, if there are any."""
        raise NotImplementedError

    def _ask(self, fields: Fields, on_answer: Callable[[Fields], None], *errors: str) -> None:
        """Requests of one moment are sent together."""
        self.pending.append(Request(fields, on_answer, errors))
        self._schedule.after(0.0, partial(self._try, len(self._sent)))

    def _try(self, sent: int) -> None:
        """Does nothing if more than `sent` frames were sent, because then a later attempt is under way."""
        if not self.pending or sent != len(self._sent):
            return
        if self._workload.is_closing:
            self.pending[0].fields.pop("wait", 0)  # the end of a run allows time for only one wait
        # A dead node takes no connection, so a program spends no whole wait on it.
        nodes = [node.name for node in self._cluster.living()] or list(self._cluster.nodes)
        for _ in range(1 + (self._rng.random() < self._cluster.swarm.hedge)):
            link = self._link(self._rng.choice(nodes))
            for request in self.pending:
                fields = [*request.fields.items(), ("id", len(self._sent))]
                self._rng.shuffle(fields)  # a repetition may be spelled differently
                self._sent.append(request)
                link.send(json.dumps(dict(fields)).encode())
        seconds = self._rng.uniform(*ATTEMPT_TIMEOUTS) * self._cluster.swarm.election_seconds
        seconds += self.pending[0].fields.get("wait", 0)
        self._schedule.after(seconds, partial(self._try, len(self._sent)))

    def _link(self, node: str) -> MemoryClient:
        if node not in self._links:
            endpoint = self._cluster.client_endpoint(node)
            link = self._links[node] = self._cluster.network.memory.connect_client(endpoint, self._public_key)
            self._cluster.listeners[link.name] = partial(self._receive, link)
        return self._links[node]

    def _receive(self, link: MemoryClient) -> None:
        for answer in map(json.loads, link.receive()):
            request, error = self._sent[answer.pop("id")], answer.get("error")
            self._cluster.trace.say(self.name, f"json {error or request.fields['op']}", str(answer))
            # A full disk soon has room again, and an earlier attempt may have been applied.
            is_full = error == "space_exceeded" and not answer["message"].startswith(QUOTA_TEXT)
            if answer.get("retry") or error == "outcome_unknown" or is_full:
                if request in self.pending:
                    self._schedule.after(BACKOFF_SECONDS, partial(self._try, len(self._sent)))
            elif request not in self.pending:
                self._check_late(request, answer)
            elif error and error not in request.errors:
                raise Violation(f"{self.name} was answered {answer} to {request.fields}")
            else:
                self._settle(request, answer)

    def _settle(self, request: Request, answer: Fields) -> None:
        request.answer = answer
        self.pending.remove(request)
        request.on_answer(answer)
        if not self.pending:
            self._schedule.after(self._rng.expovariate(1 / self._cluster.swarm.think_seconds), self.begin)

    def _check_late(self, request: Request, answer: Fields) -> None:
        """A write in a session has one answer, however often it was sent."""
        first = request.answer
        if "sequence" in request.fields and all(
            each.get("error") not in FORGETFUL for each in (first, answer)
        ):
            self._cluster.trace.counts["json write answered again"] += 1
            if answer != first:
                raise Violation(f"{self.name} was answered {first}, then {answer}, to {request.fields}")
