"""Watches under pulses miss nothing at real nodes, although the client loses every message with events.

Only a heartbeat or a pulse can then show a watch that it has to read the history.
"""

import asyncio
import shutil
from collections import Counter
from pathlib import Path

import pytest

from kvstore.client import AsyncClient, Client, ClusterMismatch
from kvstore.client.engine.watching.decoder import StreamDecoder
from kvstore.etcd.proto.messages import WatchProgressRequest, WatchRequest
from kvstore.etcd.proxy import Proxy
from kvstore.etcd.services import watcher
from kvstore.protocol.watch import encode_events, is_pulse_topic, parse_stream_topic
from kvstore.system.key_files import write_client_keys
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import until, wait_for
from tests.system.cluster import backup_commands
from tests.system.cluster.mixed_cluster import WAIT_SECONDS
from tests.unit.kvstore.etcd.called_proxy import CalledProxy
from tests.unit.kvstore.etcd.watch_calls import create, put, shown

KEYS = [f"/pulsed/{number}" for number in range(50)]  # at least one of three nodes has 16 of their watches


@pytest.fixture(autouse=True)
def pulses(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Drops all events of streams. Counts pulses, by the client endpoint of their node."""
    counts: Counter[str] = Counter()
    take = StreamDecoder.take

    def lossy(messages, subscriber, parts, now):
        if subscriber is not None and is_pulse_topic(parts[0]):
            counts[subscriber.link.endpoint] += 1
        if parse_stream_topic(parts[0]) is None or parts[2] == encode_events([]):
            take(messages, subscriber, parts, now)

    monkeypatch.setattr(StreamDecoder, "take", lossy)
    return counts


class Followed:
    """A watch of each key, and the revisions that each has yet to deliver."""

    def __init__(self, client: Client, pulses: Counter[str]) -> None:
        self.client, self._pulses = client, pulses
        self.watches = {key: client.watch(key) for key in KEYS}
        self._due: dict[str, list[int]] = {key: [] for key in KEYS}

    def write(self) -> None:
        for key in KEYS:
            self._due[key].append(self.client.put(key, "").revision)

    def check(self) -> None:
        self.write()
        for key, watch in self.watches.items():
            due, self._due[key] = self._due[key], []
            assert [watch.next(WAIT_SECONDS).revision for _ in due] == due

    def check_under_pulses(self) -> None:
        self._pulses.clear()
        wait_for(lambda: self.client.get("/drives the client") or self._pulses, "a pulse")
        self.check()


def test_watches_miss_nothing_through_a_rotation_of_the_keys(tmp_path: Path, pulses: Counter[str]) -> None:
    with KeyedCluster(tmp_path, 1) as cluster:
        root = tmp_path / "root.key"
        write_client_keys(root, cluster.client_keys())
        with Client(cluster.endpoints, keys=root, timeout_seconds=WAIT_SECONDS) as client:
            followed = Followed(client, pulses)
            for _ in range(3):
                followed.write()
                cluster.rotate()
                write_client_keys(root, cluster.client_keys(), overwrite=True)
                followed.check_under_pulses()


def test_a_restore_ends_all_watches_and_new_ones_miss_nothing(tmp_path: Path, pulses: Counter[str]) -> None:
    with (
        ProcessCluster(tmp_path / "nodes", 1) as cluster,
        Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client,
    ):
        followed = Followed(client, pulses)
        backup_commands.save(cluster, tmp_path / "backup")
        followed.check_under_pulses()
        cluster.kill("n1")
        shutil.rmtree(cluster.data_directory("n1"))
        backup_commands.restore(tmp_path / "backup", cluster, "n1", "--token", "restored")
        cluster.start("n1")
        with Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as new_client:
            Followed(new_client, pulses).check_under_pulses()
        for watch in followed.watches.values():
            with pytest.raises(ClusterMismatch):
                watch.next(WAIT_SECONDS)


def test_progress_at_an_etcd_proxy_follows_all_events(
    tmp_path: Path, pulses: Counter[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both the answer to a request for progress, and the notifications of single watches."""

    async def check_round(proxy: CalledProxy, stream, *, asks: bool) -> None:
        due = {number: await put(proxy, key.encode()) for number, key in enumerate(KEYS)}
        last = await put(proxy, b"/elsewhere")
        awaited = {-1} if asks else set(due)
        if asks:
            stream.ask(WatchRequest(progress_request=WatchProgressRequest()))
        while awaited:
            number, revision, events = shown(await stream.next())
            if events:
                assert events == [f"put {KEYS[number]}@{due.pop(number)}"]
                continue
            assert not [each for each in due if number in (-1, each) and due[each] <= revision]
            if revision == last:
                awaited.discard(number)

    async def main() -> None:
        async with AsyncClient(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
            proxy = CalledProxy(Proxy(client), cluster)
            await proxy.proxy.start()
            stream = proxy.converse("Watch/Watch")
            try:
                for key in KEYS:
                    create(stream, key=key.encode(), progress_notify=True)
                for _ in KEYS:
                    while not (await stream.next()).created:
                        pass  # an earlier watch is notified
                await until(lambda: pulses)
                await check_round(proxy, stream, asks=True)
                await check_round(proxy, stream, asks=False)
            finally:
                stream.running.cancel()
                await proxy.proxy.close()

    monkeypatch.setattr(watcher, "PROGRESS_SECONDS", 0.2)
    with ProcessCluster(tmp_path, 1) as cluster:
        asyncio.run(main())
