"""Clients that reach one port of one node, or a load balancer, at real nodes with keys."""

import asyncio
import io
import socket
from contextlib import ExitStack

import pytest

from kvstore.client import AsyncClient, Client, KeyRefused, PermissionDenied, Unreachable
from kvstore.system.key_files import ClientKeys, new_pair
from tests.harness.balancer import Balancer, confine
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.process_cluster import ProcessCluster

WAIT_SECONDS = 30.0


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with KeyedCluster(tmp_path_factory.mktemp("one-port"), 3) as running:
        yield running


@pytest.fixture
def root(cluster):
    with Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=WAIT_SECONDS) as client:
        yield client


@pytest.fixture
def refusing():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"tcp://127.0.0.1:{bound.getsockname()[1]}"


@pytest.fixture
def silent():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"tcp://127.0.0.1:{listener.getsockname()[1]}"


def followers(cluster):
    leader = cluster.wait_for_leader()
    return [name for name in cluster.names if name != leader]


def through(cluster, endpoint, instead, *, keys=None, kind=Client, **options):
    client = kind([endpoint], keys=keys or cluster.client_keys(), timeout_seconds=WAIT_SECONDS, **options)
    return confine(client, instead)


def at_follower(cluster, instead, **options):
    return through(cluster, cluster.client_endpoints[followers(cluster)[0]], instead, **options)


def user(cluster, root, name, **rights):
    keys = ClientKeys(name, new_pair(), cluster.client_keys().cluster_keys)
    root.users.add(name, **rights)
    root.users.add_key(name, "laptop", keys.pair.public)
    return keys


def values(watch, count):
    found = []
    while len(found) < count:
        batch = watch.next(WAIT_SECONDS)
        assert batch is not None, f"only {len(found)} events came"
        found += [event.value for event in batch.events]
    return found


def use_everything(cluster, client, path):
    with client.watch(path, prefix=True) as watch, client.watch_cluster() as news:
        client.put(f"{path}/a", "1")
        with client.lease(30) as lease:
            client.put(f"{path}/b", "2", lease=lease)
        assert values(watch, 3) == [b"1", b"2", b""]
        assert news.next(WAIT_SECONDS).node == cluster.leader()
    with client.lock(f"/lock{path}"):
        assert client.get(f"{path}/a").value == b"1"
    for member in client.cluster.members().members:
        assert client.status(f"node://{member.name}").node == member.name
        assert client.status(member.client_endpoint).node == member.name
    assert client.counters["detours_opened"] and client.counters["watch_channels"]


@pytest.mark.parametrize("what", ["refusal", "silence", "unknown name", "another node", "another cluster"])
def test_all_works_whatever_is_at_the_advertised_addresses(cluster, refusing, silent, tmp_path, what):
    near, other = followers(cluster)
    with ExitStack() as stack:
        ports = {
            "refusal": [refusing] * 2,
            "silence": [silent] * 2,
            "unknown name": ["tcp://node.invalid:1"] * 2,
        }
        ports["another node"] = [cluster.client_endpoints[near], cluster.watch_endpoints[other]]
        if what == "another cluster":  # with the same key, as a restored copy has
            copy = ProcessCluster(tmp_path, 1, arguments=cluster.arguments)
            copy.client_keys = cluster.client_keys
            stack.enter_context(copy)
            ports[what] = [copy.client_endpoints["n1"], copy.watch_endpoints["n1"]]
        tunnel = stack.enter_context(Balancer([cluster.client_endpoints[near]]))
        client = through(
            cluster, tunnel.endpoint, lambda at: ports[what][at in cluster.watch_endpoints.values()]
        )
        with client:
            use_everything(cluster, client, "/" + what.replace(" ", "-"))


def test_a_backup_comes_from_the_node_that_is_named(cluster, refusing):
    with at_follower(cluster, lambda _: refusing) as client:
        client.put("/large", bytes(1_500_000))
        saved = client.cluster.save_snapshot(io.BytesIO(), endpoint=f"node://{cluster.leader()}")
        assert (saved.node, saved.revision) == (cluster.leader(), client.get("/large").mod_revision)


def test_the_asyncio_client_works_through_one_port(cluster, silent):
    async def use():
        async with at_follower(cluster, lambda _: silent, kind=AsyncClient) as client:
            async with await client.watch("/aio", prefix=True) as watch, client.lock("/lock/aio"):
                await asyncio.gather(*(client.put("/aio/a", str(number)) for number in range(2000)))
                seen = []
                while len(seen) < 2000:
                    seen += [int(event.value) for event in (await anext(watch)).events]
            assert seen == list(range(2000))
            assert (await client.status(f"node://{cluster.leader()}")).role == "leader"

    asyncio.run(asyncio.wait_for(use(), 2 * WAIT_SECONDS))


def test_rights_authors_and_load_are_those_of_the_caller(cluster, root, refusing):
    keys = user(cluster, root, "web", write=["/web"], read=["/web"])
    with at_follower(cluster, lambda _: refusing, keys=keys, name="shop") as web:
        web.put("/web/a", "1")
        for forbidden in (
            lambda: web.put("/other", "1"),
            lambda: web.watch("/other"),
            web.cluster.move_leader,
        ):
            with pytest.raises(PermissionDenied):
                forbidden()
        stamp = web.history.log("/web/a").entries[0].stamp
        assert (stamp.user, stamp.key) == ("web", "laptop")
        listed = root.cluster.clients(f"node://{cluster.leader()}").clients
        assert [(each.user, each.address[:10]) for each in listed if each.name == "shop"] == [
            ("web", "127.0.0.1:")
        ]


@pytest.mark.parametrize("what", ["key", "right"])
def test_a_watch_gets_nothing_from_after_its_key_or_right_was_removed(cluster, root, silent, what):
    path = f"/removed-{what}"
    keys = user(cluster, root, what, read=[path], write=[path])
    with at_follower(cluster, lambda _: silent, keys=keys) as client, client.watch(path) as watch:
        client.put(path, "before")
        assert values(watch, 1) == [b"before"]
        root.users.remove_key(what, "laptop") if what == "key" else root.users.revoke(what, read=[path])
        root.put(path, "after")
        with pytest.raises((KeyRefused, PermissionDenied)):
            values(watch, 1)


def test_a_client_goes_back_to_the_direct_way_when_that_opens(cluster, refusing):
    closed = [refusing]
    with (
        at_follower(cluster, lambda at: closed[0] if closed else at) as client,
        client.watch("/back") as watch,
    ):
        near, leader, written = followers(cluster)[0], cluster.leader(), []

        def write_until(is_done):
            def write():
                written.append(str(len(written)).encode())
                client.put("/back", written[-1])
                return is_done(cluster.status(near))

            cluster.wait_for("the change of the way", write, WAIT_SECONDS)

        write_until(lambda status: status["relayed"] and status["watchers"] == 1)
        closed.clear()
        write_until(lambda status: not status["relayed"])
        write_until(lambda _: not client._engine.core.links.all[0].connection.channels)
        assert values(watch, len(written)) == written
        assert client.get("/back").version == len(written)
        assert client._engine.core.links.leader().endpoint == cluster.client_endpoints[leader]


def test_a_watcher_that_takes_nothing_for_a_while_misses_nothing(cluster, root, refusing):
    with at_follower(cluster, lambda _: refusing) as client, client.watch("/slow") as watch:
        written = [b"%d" % number + bytes(40_000) for number in range(300)]
        for value in written:
            root.put("/slow", value)
        assert values(watch, len(written)) == written


def test_a_subscription_waits_while_the_connection_takes_nothing(cluster, refusing):
    with at_follower(cluster, lambda _: refusing) as client:
        links, offered = client._engine.core.links, []

        def send(link, frame, send=links.send):
            offered.append(frame)
            is_refused = b"/full" in frame and offered.count(frame) == 1
            return not is_refused and send(link, frame)

        links.send = send
        with client.watch("/full"):
            subscriptions = [frame for frame in offered if b"/full" in frame]
            assert subscriptions[0] == subscriptions[1]  # in the same channel


def test_a_name_that_no_member_has_is_unreachable(cluster, refusing):
    with at_follower(cluster, lambda _: refusing) as client:
        with pytest.raises(Unreachable, match="node://n9"):
            client.status("node://n9")
        with pytest.raises(ValueError, match="names no node"):
            client.status("node://")


def test_behind_a_balancer_each_write_counts_once_while_connections_and_leaders_change(cluster, root, silent):
    with (
        Balancer(cluster.endpoints) as balancer,
        through(cluster, balancer.endpoint, lambda _: silent) as client,
    ):
        with client.watch("/balanced") as watch:
            for number in range(60):
                if number % 10 == 3:
                    balancer.cut()
                if number % 20 == 7:
                    client.cluster.move_leader()
                client.put("/balanced", str(number))
            assert values(watch, 60) == [b"%d" % number for number in range(60)]
        assert root.get("/balanced").version == 60


def test_a_balancer_that_hangs_up_a_few_times_is_no_refusal_of_the_key(cluster, refusing):
    targets = [refusing] * 3 + cluster.endpoints[:1]
    with Balancer(targets) as balancer, through(cluster, balancer.endpoint, lambda _: refusing) as client:
        assert client.status(balancer.endpoint).node == "n1"


def test_a_client_leaves_a_node_that_hangs_behind_a_balancer(cluster, refusing):
    near, other = followers(cluster)
    targets = [cluster.client_endpoints[name] for name in (near, near, other)]
    with (
        Balancer(targets) as balancer,
        through(cluster, balancer.endpoint, lambda _: refusing) as client,
        client.watch("/hang") as watch,
    ):
        client.put("/hang", "1")
        cluster.pause(near)
        try:
            client.put("/hang", "2")
            assert values(watch, 2) == [b"1", b"2"]
        finally:
            cluster.resume(near)


def test_a_balancer_is_tried_again_though_addresses_out_of_reach_follow_it(cluster, refusing, silent):
    """A key file has such a list, because clients add the members to it."""
    with (
        Balancer([silent, *cluster.endpoints]) as balancer,
        Client([balancer.endpoint, refusing], keys=cluster.client_keys()) as client,
    ):
        assert client.get("/absent", timeout_seconds=WAIT_SECONDS) is None
        assert client.counters["redials"]
