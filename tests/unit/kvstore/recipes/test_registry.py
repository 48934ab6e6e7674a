"""Services: an instance can be found while it lives and is healthy, and again after a lost lease."""

import asyncio
import subprocess
import sys
import threading

import pytest

from kvstore.client import AsyncClient, Client, Operation
from kvstore.recipes import Registry, registry
from tests.harness.waiting import wait_for
from tests.unit.kvstore.client.fake_server import FakeCluster, Plan
from tests.unit.kvstore.client.forked_child import told_by_child
from tests.unit.kvstore.recipes.either_client import WAIT_SECONDS, in_thread
from tests.unit.project.tree import ROOT


@pytest.fixture
def other(cluster):
    """What others see of the registry."""
    with Client(cluster.endpoints) as client:
        yield client


def registered(client, service="web"):
    prefix = f"/services/{service}/"
    return {item.key.decode().removeprefix(prefix): item.value for item in client.prefix(prefix).items}


def test_an_instance_from_registration_to_its_end(either, other):
    services = Registry(either.client(), "/services")
    first = either.do(services.register, "web", "http://h1:80/", value="v2")
    second = either.do(services.register, "web", "h2:80")
    third = either.do(services.register, "mail", "h3:25")
    assert first.is_registered
    assert registered(other) == {"http://h1:80/": b"v2", "h2:80": b""}
    either.do(first.deregister)
    either.do(first.deregister)
    assert not first.is_registered
    assert registered(other) == {"h2:80": b""} and registered(other, "mail") == {"h3:25": b""}
    either.do(second.deregister)
    assert len(other.leases().ids) == 1
    either.do(third.deregister)


def test_a_key_without_a_lease_is_no_instance(either, other):
    other.put("/services/web/dead:80", "from an export")
    services, changes = Registry(either.client(), "/services"), []
    found = services.find("web", on_change=changes.append)
    either.do(found.start)
    assert (dict(found), found.get("dead:80"), either.do(found.choose)) == ({}, None, None)
    other.put("/services/web/dead:80", "back", lease=other.grant_lease(60).id)
    assert either.do(found.wait_for, "dead:80", timeout_seconds=WAIT_SECONDS) == b"back"
    other.put("/services/web/dead:80", "forever")
    wait_for(lambda: len(changes) == 2)
    assert [(each.value, each.previous) for each in changes] == [(b"back", None), (None, b"back")]
    assert not len(found)
    either.do(found.close)


def test_who_looks_for_a_service_finds_and_chooses_one(either, other):
    services, changes = Registry(either.client(), "/services"), []
    found = services.find("web", on_change=changes.append)
    either.do(found.start)
    assert either.do(found.choose) is None
    first = either.do(services.register, "web", "h1:80", value="v1")
    assert either.do(found.wait_for, lambda web: web.choose(), timeout_seconds=WAIT_SECONDS) == b"h1:80"
    assert either.do(found.choose, "h1:80") == b"h1:80", "there is no other"
    second = either.do(services.register, "web", "h2:80")
    either.do(found.wait_for, "h2:80", timeout_seconds=WAIT_SECONDS)
    assert {either.do(found.choose) for _ in range(100)} == {b"h1:80", b"h2:80"}
    assert {either.do(found.choose, b"h1:80") for _ in range(100)} == {b"h2:80"}
    either.do(first.deregister)
    either.do(found.wait_for, lambda web: "h1:80" not in web, timeout_seconds=WAIT_SECONDS)
    wait_for(lambda: len(changes) == 3)
    assert [(change.name, change.value) for change in changes] == [
        (b"h1:80", b"v1"),
        (b"h2:80", b""),
        (b"h1:80", None),
    ]
    either.do(found.close)
    either.do(second.deregister)


def test_a_check_that_keeps_failing_alike_is_logged_once(either, monkeypatch, caplog):
    monkeypatch.setattr(registry, "CHECK_SECONDS", 0.01)
    reasons = ["database", "database", "disk", "disk", None, "disk"]

    def is_healthy():
        if reasons and (reason := reasons.pop(0)):
            raise OSError(reason)
        return not reasons

    instance = either.do(
        Registry(either.client(), "/services").register, "web", "h1:80", is_healthy=is_healthy
    )
    wait_for(lambda: instance.is_registered)
    either.do(instance.deregister)
    assert [str(each.exc_info[1]) for each in caplog.records if each.exc_info] == ["database", "disk", "disk"]


def test_an_error_that_cannot_be_printed_does_not_end_the_checks(either, monkeypatch):
    class Unprintable(Exception):
        def __str__(self):
            raise KeyError

        def __getattr__(self, name):
            raise KeyError(name)

    monkeypatch.setattr(registry, "CHECK_SECONDS", 0.01)
    monkeypatch.setattr("kvstore.recipes.background_steps.log_callback", lambda name: None)
    errors = [Unprintable()]

    def is_healthy():
        if errors:
            raise errors.pop()
        return True

    instance = either.do(
        Registry(either.client(), "/services").register, "web", "h1:80", is_healthy=is_healthy
    )
    wait_for(lambda: instance.is_registered)
    either.do(instance.deregister)


def test_it_is_registered_only_while_it_is_healthy(either, other, monkeypatch, caplog):
    monkeypatch.setattr(registry, "CHECK_SECONDS", 0.01)
    health = [False]

    def is_healthy():
        if health[0] is None:
            raise OSError("no answer")
        return health[0]

    instance = either.do(
        Registry(either.client(), "/services").register, "web", "h1:80", is_healthy=is_healthy
    )
    assert not instance.is_registered and registered(other) == {}
    for state, expected in ((True, {"h1:80": b""}), (None, {}), (True, {"h1:80": b""}), (False, {})):
        health[0] = state
        wait_for(lambda expected=expected: registered(other) == expected)
    assert "event=callback_failed callback=is_healthy" in caplog.text
    either.do(instance.deregister)


def test_it_registers_again_after_a_lost_lease(either, other):
    """Its machine was suspended, or an operator revoked the lease."""
    instance = either.do(Registry(either.client(), "/services", ttl_seconds=2).register, "web", "h1:80")
    [former] = other.leases().ids
    token = instance.token
    other.revoke_lease(former)
    wait_for(lambda: instance.token > token and instance.is_registered)
    assert registered(other) == {"h1:80": b""}
    assert former not in other.leases().ids
    either.do(instance.deregister)
    assert registered(other) == {} and other.leases().ids == []


def test_the_body_of_its_block_goes_on_after_a_lost_lease(either, other):
    """That of an `async with` is not cancelled, unlike with a lock."""
    instance = either.do(Registry(either.client(), "/services", ttl_seconds=2).register, "web", "h1:80")
    former = instance.token

    def body(_):
        [lease] = other.leases().ids
        other.revoke_lease(lease)
        wait_for(lambda: instance.token > former and instance.is_registered)
        return registered(other)

    assert either.within(instance, body).result(WAIT_SECONDS) == {"h1:80": b""}
    assert registered(other) == {}


def test_it_goes_on_trying_while_the_cluster_is_away(
    either, cluster, other, monkeypatch, caplog, client_clock
):
    monkeypatch.setattr(registry, "AGAIN_SECONDS", 0.01)
    client = either.client()
    instance = either.do(Registry(client, "/services").register, "web", "h1:80")
    client._timeout_seconds = 0.05  # only now: with asyncio, a watch begins by the loop's clock
    cluster.lead(None)
    instance._lease._held.expires_at = float("-inf")  # as when no renewal was answered in time
    either.do(instance._lease._lose)
    wait_for(lambda: "event=registration_failed" in caplog.text)
    assert not instance.is_registered
    cluster.lead("n2")
    wait_for(lambda: instance.is_registered)
    assert registered(other) == {"h1:80": b""}
    assert caplog.text.count("event=registration_failed") == 1
    either.do(instance.deregister)


def test_the_loss_of_a_former_lease_does_not_count_when_it_is_reported_late(either, other):
    """The thread that renews leases was held up. The instance then counted as lost for good."""
    instance = either.do(Registry(either.client(), "/services").register, "web", "h1:80")
    former, token = instance._lease, instance.token
    other.revoke_lease(former.id)
    wait_for(lambda: instance.token > token and instance.is_registered)
    either.do(former._lose)
    assert instance.is_registered and registered(other) == {"h1:80": b""}
    either.do(instance.deregister)


def test_a_slow_question_about_its_health_does_not_bring_it_back_when_it_has_left(
    either, other, monkeypatch, client_clock
):
    monkeypatch.setattr(registry, "CHECK_SECONDS", 0.01)
    asked, answers = threading.Event(), threading.Event()

    async def is_healthy():
        return await asyncio.to_thread(is_healthy_now)

    def is_healthy_now():
        if instances:
            asked.set()
            answers.wait(WAIT_SECONDS)
        return True

    client = either.client()
    instances, services = [], Registry(client, "/services")
    function = is_healthy if either.is_awaited else is_healthy_now
    instances.append(either.do(services.register, "web", "h1:80", is_healthy=function))
    assert asked.wait(WAIT_SECONDS)
    client._timeout_seconds = 0.1  # only now: with asyncio, a watch begins by the loop's clock
    either.do(instances[0].deregister)
    assert registered(other) == {}
    answers.set()
    wait_for(lambda: not instances[0]._is_busy)
    assert registered(other) == {} and other.leases().ids == []


def test_a_client_that_is_closed_is_no_failure(either, cluster, caplog):
    """Its leases end then. It was told that the instance could not be registered again."""
    client = either.client()
    instance = either.do(Registry(client, "/services").register, "web", "h1:80")
    cluster.nodes["n1"].plan.extend([Plan.LOSE] * 10)
    either.do(client.close)
    wait_for(lambda: not instance._is_busy and not instance.is_registered)
    either.do(instance.deregister)
    assert caplog.text == ""


def test_an_instance_comes_and_goes_whichever_answer_is_lost(either, other, unanswered):
    client = either.client()
    either.do(client.put, "/a", "1")  # opens its session
    for write in range(3):  # the lease, the instance, and the end of the lease
        with unanswered(write):
            instance = either.do(Registry(client, "/services").register, "web", "h1:80")
            assert registered(other) == {"h1:80": b""} and len(other.leases().ids) == 1
            either.do(instance.deregister)
        assert registered(other) == {} and other.leases().ids == []


def test_several_clients_register_at_once(either, other):
    """Each has an address of its own, and takes over another one from the others."""

    def restart(client, address):
        services = Registry(client, "/services")
        for _ in range(4):
            own, shared = (either.do(services.register, "web", each) for each in (address, "h0:80"))
            assert address in registered(other)
            either.do(shared.deregister)
            either.do(own.deregister)
            assert address not in registered(other)

    for each in [in_thread(restart, either.client(), f"h{number}:80") for number in range(1, 5)]:
        each.result(WAIT_SECONDS)
    assert registered(other) == {} and other.leases().ids == []


def test_an_instance_that_restarts_takes_over_its_address(either, other):
    services = Registry(either.client(), "/services")
    former = either.do(services.register, "web", "h1:80", value="old")
    present = either.do(services.register, "web", "h1:80", value="new")
    either.do(former.deregister)  # as its lease ends long after its process
    assert registered(other) == {"h1:80": b"new"}
    either.do(present.deregister)
    assert registered(other) == {}


def test_an_instance_that_lost_its_address_has_it_again_when_the_later_one_leaves(either, other):
    """Two programs were started at the same address by mistake."""
    services = Registry(either.client(), "/services")
    first = either.do(services.register, "web", "h1:80", value="first")
    assert not first.lost.is_set()
    second = either.do(Registry(either.client(), "/services").register, "web", "h1:80", value="second")
    assert second.token > first.token
    wait_for(lambda: first.lost.is_set() and not first.is_registered)
    assert not other.txn().when(first.is_held()).commit()
    assert other.txn().when(second.is_held()).commit()
    either.do(second.deregister)
    assert second.lost.is_set()
    wait_for(lambda: first.is_registered and not first.lost.is_set())
    assert registered(other) == {"h1:80": b"first"} and first.token > second.token
    other.delete("/services/web/h1:80")  # by mistake
    wait_for(lambda: registered(other) == {"h1:80": b"first"})
    either.do(first.deregister)
    assert registered(other) == {} and other.leases().ids == []


def test_an_instance_that_was_stopped_for_longer_than_its_lease_lasts_takes_no_address_back(either, other):
    """Another program was started there meanwhile."""
    stopped = either.do(Registry(either.client(), "/services", ttl_seconds=3600).register, "web", "h1:80")
    late = stopped.is_held()
    stopped._lease._held.expires_at = float("-inf")
    assert not stopped.is_registered
    present = either.do(Registry(either.client(), "/services").register, "web", "h1:80", value="new")
    wait_for(stopped.lost.is_set)
    assert not other.txn().when(late).commit()
    wait_for(lambda: len(waiting(other)) == 1)
    assert registered(other) == {"h1:80": b"new"} and present.is_registered
    for each in (stopped, present):
        either.do(each.deregister)
    assert other.prefix("/services").count == 0 and other.leases().ids == []


def waiting(client):
    """The places of those that wait for an address, in their order."""
    return client.prefix("/services//", sort_by="create").items


def test_the_end_of_an_instance_wakes_two_others_however_many_wait(either, cluster, other):
    """As many programs were started at one address. Each has it once more, in the order of waiting."""
    services, count = Registry(either.client(), "/services", ttl_seconds=3600), 20
    instances = []
    for number in range(count):
        instances.append(either.do(services.register, "web", "http://h1/", value=str(number)))
        wait_for(lambda number=number: len(waiting(other)) == number)

    def asked():
        return sum(len(request.bodies) for node in cluster.nodes.values() for request in node.seen)

    before = asked()
    for instance in [instances.pop(), *instances]:
        wait_for(lambda instance=instance: instance.is_registered)
        either.do(instance.deregister)
    assert registered(other) == {} and other.leases().ids == []
    assert (asked() - before) / count < 10


def test_an_instance_that_looks_while_the_address_is_free_lets_those_before_it_go_first(either, other):
    instances = []
    for number in range(3):
        services = Registry(either.client(), "/services", ttl_seconds=3600)
        instances.append(either.do(services.register, "web", "h1:80"))
        wait_for(lambda number=number: len(waiting(other)) == number)
    first, second, present = instances
    wait_for(lambda: not (first._is_busy or second._is_busy))
    first._on_end, wakes = lambda: None, first._on_end  # its machine is slow
    either.do(present.deregister)
    second._on_end()
    wait_for(lambda: not second._is_outdated and not second._is_busy)
    assert registered(other) == {} and len(waiting(other)) == 2
    wakes()
    wait_for(lambda: first.is_registered)
    either.do(first.deregister)
    wait_for(lambda: second.is_registered)


def test_an_instance_finds_out_that_it_has_the_address_though_nobody_told_it(either, other):
    """Its deadline passed before the answer came, and nobody else waits."""
    address = "/services/web/h1:80"
    instance = either.do(Registry(either.client(), "/services", ttl_seconds=3600).register, "web", "h1:80")
    other.put(address, "another one", lease=other.lease(3600))
    wait_for(lambda: len(waiting(other)) == 1 and not instance._is_busy)
    take = Operation.put(address, "", lease=instance._lease.id)
    other.txn().then(take, Operation.delete(waiting(other)[0].key)).commit()
    instance._on_end()
    wait_for(lambda: instance.is_registered)
    either.do(instance.deregister)
    assert registered(other) == {}


def test_an_instance_in_the_middle_of_the_line_may_be_killed_or_sick(either, other, monkeypatch):
    monkeypatch.setattr(registry, "CHECK_SECONDS", 0.01)
    health, instances = [True], []
    for number in range(5):
        services = Registry(either.client(), "/services", ttl_seconds=3600)
        is_healthy = (lambda: health[0]) if number == 2 else None
        instances.append(either.do(services.register, "web", "h1:80", is_healthy=is_healthy))
        wait_for(lambda number=number: len(waiting(other)) == number)
    first, killed, sick, last, present = instances
    killed._is_over = True
    killed._lease.release()
    other.revoke_lease(killed._lease)  # as the cluster does when its time is over
    health[0] = False
    wait_for(lambda: len(waiting(other)) == 2)
    for leaving, following in ((present, first), (first, last)):
        either.do(leaving.deregister)
        wait_for(lambda following=following: following.is_registered)
        assert following.token > leaving.token
    health[0] = True
    wait_for(lambda: len(waiting(other)) == 1)
    either.do(last.deregister)
    wait_for(lambda: sick.is_registered)


def test_others_may_change_what_an_instance_says_of_itself(either, other):
    """Such as an operator, who has its clients go elsewhere."""
    instance = either.do(Registry(either.client(), "/services").register, "web", "h1:80", value="on")
    token = instance.token
    other.put("/services/web/h1:80", "off", ignore_lease=True)
    wait_for(lambda: instance.token > token)
    assert registered(other) == {"h1:80": b"off"} and instance.is_registered
    assert other.txn().when(instance.is_held()).commit()


PROGRAM = """
import sys, time
from kvstore.client import Client
from kvstore.recipes import Registry
client = Client(sys.argv[1])
Registry(client, "/services", ttl_seconds=2).register("web", "h1:80")
print("registered", flush=True)
sys.stdin.readline()
"""


@pytest.mark.parametrize("end", ["exit", "kill"])
def test_a_program_that_ends_leaves_at_once_and_one_that_is_killed_with_its_lease(cluster, other, end):
    program = subprocess.Popen(
        [sys.executable, "-c", PROGRAM, ",".join(cluster.endpoints)],
        cwd=ROOT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    try:
        assert program.stdout.readline() == b"registered\n"
        assert registered(other) == {"h1:80": b""}
        [lease] = other.leases().ids
        if end == "kill":
            program.kill()
            program.wait(WAIT_SECONDS)
            assert other.prefix("/services/").items[0].lease == lease
            other.revoke_lease(lease)  # as the cluster does when its time is over
        else:
            program.communicate(b"\n", timeout=WAIT_SECONDS)
            assert program.returncode == 0
        assert registered(other) == {} and other.leases().ids == []
    finally:
        program.kill()
        program.communicate()


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.posix
def test_a_forked_child_leaves_the_instance_to_its_parent(cluster, other):
    with (
        Client(cluster.endpoints) as client,
        Registry(client, "/services").register("web", "h1:80") as instance,
    ):
        assert told_by_child(lambda: [instance.is_registered, instance.deregister()]) == "[False, None]"
        assert registered(other) == {"h1:80": b""} and instance.is_registered
    assert registered(other) == {}


def test_the_end_of_the_event_loop_deregisters(cluster, other):
    client = AsyncClient(cluster.endpoints)

    async def main():
        await Registry(client, "/services").register("web", "h1:80")
        assert [item.key for item in (await client.prefix("/services/")).items] == [b"/services/web/h1:80"]

    asyncio.run(main())
    assert registered(other) == {}
    asyncio.run(client.close())


def test_what_is_no_name_is_refused(either):
    services = Registry(either.client(), "/services")
    for service, address in (("", "h"), ("a/b", "h"), ("a", "")):
        with pytest.raises(ValueError, match="expected"):
            either.do(services.register, service, address)
    with pytest.raises(TypeError, match="is_healthy: expected a function"):
        either.do(services.register, "a", "h", is_healthy=True)
    with FakeCluster(1) as gone:
        endpoints = gone.endpoints
    with pytest.raises(Exception, match="no node answered"):
        either.do(Registry(either.client(endpoints=endpoints, timeout_seconds=0.1), "/x").register, "a", "h")


def test_an_instance_whose_check_hangs_is_withdrawn_until_the_check_answers(either):
    client, responds = either.client(), threading.Event()
    responds.set()

    async def answer():
        while not responds.is_set():
            await asyncio.sleep(0.01)
        return True

    check = answer if either.is_awaited else responds.wait
    registration = either.do(
        Registry(client, "/services", ttl_seconds=1).register, "web", "a", is_healthy=check
    )
    responds.clear()
    wait_for(lambda: either.do(client.get, "/services/web/a") is None)
    assert not registration.is_registered
    responds.set()
    wait_for(lambda: registration.is_registered)
    either.do(registration.deregister)
