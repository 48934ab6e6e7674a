"""A program with a replica of a set of words, which runs with the library of this release or the last.

    PYTHONPATH=DIRECTORY python -P replica_program.py NAME DATA MEMBERS

It answers each line of JSON with one, or with null if the replica refuses. It stops at the end of its input.
"""

import json
import sys

from raft import BaseStateMachine, RaftConfig, RaftError, WholeRestorer
from raft.changes import Verb
from raft.replica import Replica, ReplicaSettings


class Words(BaseStateMachine):
    def __init__(self):
        self.words = set()

    def apply(self, first_index, bodies):
        self.words.update(filter(None, bodies))
        return list(bodies)

    def query(self, bodies):
        return [b" ".join(sorted(self.words)) for _ in bodies]

    def status(self):
        return {}

    def snapshot(self):
        return iter(self.query([b""]))

    def restorer(self):
        return WholeRestorer(self.restore)

    def restore(self, content):
        self.words = set(content.split())


def answer(replica: Replica, verb: str, word: str) -> object:
    match verb:
        case "add":
            return replica.apply(word.encode(), timeout_seconds=2).decode()
        case "read":
            return replica.read(b"", timeout_seconds=2).decode().split()
        case "ids":
            return {name: replica.members.storage_ids.get(name) for name in replica.members.voters}
        case "hand over":
            replica.transfer_leadership(word)
        case "renew":
            return bool(replica.wait_for(replica.change(Verb.RENEW, word)))
    return replica.is_leader


def main(name: str, data: str, members: str) -> None:
    settings = ReplicaSettings(raft=RaftConfig(snapshot_interval_entries=20, trailing_entries=0))
    with Replica(name, Words(), members=json.loads(members), storage=data, settings=settings) as replica:
        for line in sys.stdin:
            try:
                print(json.dumps(answer(replica, *json.loads(line))), flush=True)
            except RaftError:
                print("null", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
