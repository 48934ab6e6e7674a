"""Three nodes in memory with keys, a user, and clients of JSON."""

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol.users import user_body
from kvstore.system.key_files import ClusterKeys, pair_of
from tests.harness.memory_cluster import MemoryCluster
from tests.unit.kvstore.gateway.json.plain import Plain

KEYS = ClusterKeys(pair_of(b"the secret of nodes of one test."))
WEB = b"w" * 32  # the public key of the user
RIGHT = codes.READS | codes.WRITES, codes.TREE, b"/app", b""


class Service(MemoryCluster):
    def __init__(self, **changes):
        super().__init__(1, keys=KEYS, records_history=True, **changes)
        self.leading = self.leader()
        self.following, self.other = (name for name in self.names if name != self.leading)
        self.run(2)
        self.change_user(codes.ADD_USER)
        self.change_user(codes.GRANT, *RIGHT)
        self.change_user(codes.ADD_KEY, b"host", WEB)
        self.run(0.5)
        self.root = self.plain(self.leading)

    def plain(self, node, key=None):
        return Plain(self, node, key or KEYS.root().public)

    def write(self, body):
        [result] = self.client(self.leading).call(protocol.WRITE, [body])
        assert result[0] == protocol.OK, result
        return result

    def change_user(self, action, *arguments):
        self.write(user_body(0, 0, 0, action, "web", *arguments))

    def put(self, key, value="v", **fields):
        return self.root.ask("put", key=key, value=value, **fields)["revision"]

    def gateway(self, node):
        return self.systems[node]._by_name["gateway"].actor

    def metric(self, node, name):
        return self.client(node).call(protocol.METRICS, [])[0][1][name]

    def gather(self, client, seconds=0.5):
        """Returns all answers of this time, by id."""
        self.run(seconds)
        answers = client.answers(0)
        by_id = {each["id"]: each for each in answers}
        assert len(by_id) == len(answers), "a request was answered twice"
        return by_id
