"""Garbage to the process that serves clients of etcd, beside a load: no exit, no growth, no wrong answer."""

import asyncio
import os
import re
from contextlib import suppress
from pathlib import Path
from random import Random

import psutil

from bench.peers.etcd_cluster import call, encoded
from kvstore.etcd.proto import codec
from kvstore.etcd.proto.messages import PutRequest, RangeRequest, RangeResponse
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_for
from tests.system.cluster.etcd_garbage import KINDS
from tests.unit.kvstore.etcd.served_methods import GrpcClient

# `make campaign NAME=fuzz SECONDS=600 FIRST=7` throws for ten minutes, and draws other garbage.
SECONDS = float(os.environ.get("ASSENT_FUZZ_SECONDS", "3"))
SEED = int(os.environ.get("ASSENT_FUZZ_SEED", "1"))
WARM_UP_SECONDS = 2.0
THROWERS = 4
# What only the parser of JSON says, and how often it has to: otherwise the garbage does not get there.
COMPLAINT = re.compile(
    rb"HTTP/1\.1 .*(invalid character|unexpected EOF|cannot unmarshal|illegal base64)", re.DOTALL
)
ANSWER_SECONDS = 30.0
MIN_COMPLAINTS = 10
MAX_GROWTH_BYTES = 48 << 20


class Attack:
    """One proxy under load and garbage. The load checks each of its answers."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.is_over = False
        self.thrown = self.right = 0
        self.complaints = 0  # of the parser of JSON

    async def throw(self, random: Random) -> None:
        while not self.is_over:
            reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
            writer.write(random.choice(KINDS)(random))
            answer = b""
            with suppress(TimeoutError, ConnectionError):
                async with asyncio.timeout(random.choice([0, 0.01, 0.1])):
                    while part := await reader.read(1 << 16):
                        answer += part
            writer.transport.abort()
            self.thrown += 1
            self.complaints += COMPLAINT.match(answer) is not None

    async def load(self) -> None:
        client = GrpcClient(*await asyncio.open_connection("127.0.0.1", self.port))
        try:
            while not self.is_over:
                await self._put_and_get(client)
        finally:
            await client.close()

    async def _put_and_get(self, client: GrpcClient) -> None:
        """Puts through one protocol, and reads through both."""
        key, value = b"load/%d" % (self.right % 100), b"%d" % self.right
        put = await client.call("/etcdserverpb.KV/Put", PutRequest(key=key, value=value))
        assert put.refusal == (0, "")
        got = await client.call("/etcdserverpb.KV/Range", RangeRequest(key=key))
        [record] = codec.decode(RangeResponse, got.messages[0]).kvs
        assert (record.key, record.value) == (key, value)
        url = f"http://127.0.0.1:{self.port}"
        found = await asyncio.to_thread(call, url, "kv/range", {"key": encoded(key)}, ANSWER_SECONDS)
        assert found["kvs"][0]["value"] == encoded(value)
        self.right += 1

    async def run(self, proxy: psutil.Process) -> int:
        """Returns by how many bytes the proxy grew after it was warm."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.load())
            for number in range(THROWERS):
                tasks.create_task(self.throw(Random(f"{SEED} {number}")))
            await asyncio.sleep(WARM_UP_SECONDS)
            before = proxy.memory_info().rss
            await asyncio.sleep(SECONDS)
            async with asyncio.timeout(ANSWER_SECONDS):
                while self.complaints < MIN_COMPLAINTS:
                    await asyncio.sleep(0.05)
            after = proxy.memory_info().rss
            self.is_over = True
        return int(after - before)


def test_garbage_ends_no_proxy_grows_no_memory_and_falsifies_no_answer(tmp_path: Path) -> None:
    [port] = free_ports(1)
    with ProcessCluster(tmp_path, size=1, arguments=["--etcd", f"127.0.0.1:{port}"]) as cluster:
        wait_for(lambda: serves(port))
        [proxy] = psutil.Process(cluster.pid("n1")).children()
        attack = Attack(port)
        growth = asyncio.run(attack.run(proxy))
        assert psutil.Process(cluster.pid("n1")).children() == [proxy]
        assert attack.thrown > 10 and attack.right > 0
        assert growth < MAX_GROWTH_BYTES
        log = cluster.log("n1").read_text()
        assert "Traceback" not in log and "event=call_failed" not in log


def serves(port: int) -> bool:
    try:
        call(f"http://127.0.0.1:{port}", "kv/range", {"key": encoded(b"a")})
    except OSError:
        return False
    return True
