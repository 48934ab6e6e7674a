"""Members that answer the calls of a client's steps, without a socket."""

from collections.abc import Callable, Generator
from typing import Any

import msgpack

from kvstore.base import codes
from kvstore.client.ops.call import Call
from kvstore.client.steps import Sleep
from kvstore.errors import Unreachable

STATUS = {
    **dict.fromkeys(("term", "commit_index", "applied_index", "last_index", "revision"), 1),
    **dict.fromkeys(("cluster_id", "node", "role", "client_endpoint", "watch_endpoint"), "x"),
}
MEMBERS = [
    codes.OK,
    "c1",
    "n1",
    False,
    [[f"n{n}", "voter", f"tcp://n{n}:1", f"tcp://n{n}:2"] for n in (1, 2, 3)],
]


class Cluster:
    """Answers calls as the members would. `statuses` are the fields of a node's STATUS, by its endpoint."""

    def __init__(self, users: int | None = 1) -> None:
        self.users_of = {f"tcp://n{n}:2": users for n in (1, 2, 3)}
        self.commands: list[list[Any]] = []
        self.listed: list[Any] = []
        self.asked_nodes: list[str] = []
        self.requests: list[list[Any]] = []  # about members
        self.unknown = 0  # how often the leader still answers without the endpoint of n3

    def carry_out(self, steps: Generator[Call, Any, Any], timeout_seconds: float | None) -> Any:
        answer: Callable[[], Any] = lambda: next(steps)  # noqa: E731
        try:
            while True:
                call = answer()
                if isinstance(call, Sleep):
                    answer = lambda: next(steps)  # noqa: E731
                    continue
                try:
                    result = call.decode(self.result_of(call))
                except Unreachable as error:
                    answer = lambda error=error: steps.throw(error)  # noqa: E731
                else:
                    answer = lambda result=result: steps.send(result)  # noqa: E731
        except StopIteration as end:
            return end.value

    def result_of(self, call: Call) -> list[Any]:
        if call.kind == codes.STATUS:
            endpoint = call.endpoint or "tcp://n1:2"
            if endpoint not in self.users_of:
                raise Unreachable((endpoint,))
            self.asked_nodes.append(endpoint)
            known = {} if self.users_of[endpoint] is None else {"users": self.users_of[endpoint]}
            return [codes.OK, {**STATUS, **known}]
        if call.kind == codes.ADMIN:
            self.requests.append(msgpack.unpackb(call.body))
            self.unknown -= 1
            *others, last = MEMBERS[4]
            return [*MEMBERS[:4], [*others, last if self.unknown < 0 else [*last[:3], ""]]]
        if call.kind == codes.READ:
            return [codes.OK, 9, 4, 0, self.listed]
        assert call.encode is not None
        self.commands.append(msgpack.unpackb(call.encode(7, 1, 1, b"", b"", flags=0))[4:])
        return [codes.OK, 9, 20 + len(self.commands), len(self.commands) == 1]
