"""Counters, rate limits, queues and semaphores in JSON, at the leader and through a follower."""

from random import Random

import pytest

from kvstore import protocol
from kvstore.client.history_results import decode_stamp
from kvstore.gateway.admission.gate import Gate
from kvstore.gateway.json import answers
from kvstore.protocol import history
from kvstore.protocol.recipes import OWN_LEASES
from tests.harness.draws import draws
from tests.harness.memory_cluster import MemoryCluster
from tests.unit.kvstore.gateway.json.plain import Plain

LIMIT = {"key": "/app/limit", "limit": 2, "period_ms": 600_000}


def worker(client, name="/app/q"):
    return {"name": name, "lease": client.ask("grant_lease", ttl=600)["lease"]}


def last_index(service):
    return service.status(service.leading)["last_index"]


def fill(service):
    service.gateway(service.leading)._space_alarm._quota_bytes = 1
    service.put("/app/more")
    service.run(2)
    assert service.root.ask("put", key="/app/more", value="")["error"] == "space_exceeded"


def test_a_counter_is_exact_beyond_what_a_float_holds(web):
    sums = [
        web.ask("add", key="/app/n", **by)["value"] for by in ({}, {"by": -3.0}, {"by": str(-(2**63) + 1)})
    ]
    assert sums == [1, -2, -(2**63) - 1]
    assert "by must be" in web.ask("add", key="/app/n", by=-(2**53))["message"]
    web.ask("put", key="/app/n", value="text")
    assert "is not of this recipe" in web.ask("add", key="/app/n")["message"]


def test_an_addition_has_a_stamp_by_which_plans_know_a_counter(service, web):
    versions = [
        (b"/app/n", web.ask(op, key="/app/n", **more)["revision"])
        for op, more in (("put", {"value": "1"}), ("add", {}))
    ]
    [result] = service.client(service.leading).call(protocol.READ, [history.stamps_body(versions)])
    assert [decode_stamp(each).is_addition for each in result[2]] == [False, True]


def test_a_put_with_a_ttl_takes_as_many_conditions_as_a_txn(service, web):
    put = {"key": "/app/k", "value": "v", "ttl": 2, "when": [{"key": "/app/k", "version": 0}] * 128}
    revision = web.ask("put", **put)["revision"]
    assert web.ask("get", key="/app/k")["lease"] == OWN_LEASES + revision
    assert web.ask("put", **put)["error"] == "condition_failed"
    service.run(4)
    assert web.ask("get", key="/app/k")["value"] is None


@pytest.mark.parametrize("has_session", [False, True])
def test_a_flood_of_refused_turns_fills_no_log_and_holds_up_no_other_write(service, web, has_session):
    session = web.ask("open_session")["session"]

    def send(number, op, **fields):
        numbers = {"session": session, "sequence": number, "oldest_open": 1} if has_session else {}
        web.send(op, id=number, **fields, **numbers)

    for number in (1, 2, 3):
        send(number, "rate", **LIMIT)
        assert web.answers()[0]["ok"] == (number < 3)
    before = last_index(service)
    for number in range(4, 104):  # in one turn, so they share a frame
        send(number, **({"op": "rate", **LIMIT} if number % 25 else {"op": "add", "key": "/app/n"}))
    found = service.gather(web, 0.1)
    assert [found.pop(number)["value"] for number in (25, 50, 75, 100)] == [1, 2, 3, 4]
    assert len(found) == 96 and {each["error"] for each in found.values()} == {"rate_exceeded"}
    assert all(590_000 < each["retry_after_ms"] <= 600_000 for each in found.values())
    assert last_index(service) - before < 10
    send(2, "rate", **LIMIT)
    assert web.answers()[0]["ok"] == has_session, "a repetition keeps the turn that it has got"
    send(104, "rate", **LIMIT, wait_ms=600_000)
    assert web.answers()[0]["after_ms"] > 590_000


def test_a_turn_that_is_given_back_is_free_for_the_next_caller(web):
    turns = [web.ask("rate", **LIMIT)["turn"] for _ in range(2)]
    assert web.ask("rate", **LIMIT, unused_turn=turns[1], takes=False)["retry_after_ms"] == 0
    assert [web.ask("rate", **LIMIT)["ok"] for _ in range(2)] == [True, False]


def test_a_refusal_from_a_read_tells_nothing_to_a_user_without_the_right(service, web):
    limit = LIMIT | {"key": "/secret", "limit": 1}
    assert [service.root.ask("rate", **limit)["ok"] for _ in range(2)] == [True, False]
    assert web.ask("rate", **limit)["error"] == "permission_denied"


def test_a_woken_worker_has_no_job_until_it_asks_again(service, web):
    mine = worker(web)
    assert web.ask("take", **mine)["error"] == "queue_empty"
    web.send("take", **mine, wait=60)
    assert not web.answers(1)
    job = service.root.ask("enqueue", name="/app/q/", value="v", delay_ms=2000)["job"]
    assert not web.answers(1)
    assert [(each["error"], each["retry_after_ms"]) for each in web.answers()] == [("job_pending", 0)]
    assert web.ask("take", **mine)["error"] == "job_pending", "it has moved the delayed job"
    taken = web.ask("take", **mine)
    assert (taken["job"], taken["attempt"], taken["key"]) == (job, 1, f"/app/q/jobs/{job}/claim")
    assert web.ask("take", **mine)["error"] == "job_held"


def test_a_worker_for_which_the_node_has_no_room_is_told_to_pause(service, node, web):
    service.gateway(node)._lock_waiters.most_waiters = 0
    answer = web.ask("take", **worker(web), wait=5)
    assert (answer["error"], answer["retry"], answer["retry_after_ms"]) == ("job_pending", False, 500)


def test_a_dead_job_keeps_its_error_and_attempts(web):
    mine, undertaker = worker(web), worker(web, "/app/q/dead")
    web.ask("enqueue", name="/app/q", value="v")
    taken = web.ask("take", **mine)
    assert "last_error" not in taken
    assert web.ask("fail", **mine, token=taken["token"], attempts=3, error="é" * 5000)["ok"]
    dead = web.ask("take", **undertaker)
    assert (dead["job"], dead["failed_attempts"], dead["last_error"]) == (taken["job"], 3, "é" * 500)


def test_a_large_job_is_rendered_in_steps_and_outlasts_a_lack_of_room(service, node, web, monkeypatch):
    mine, value, drafts = worker(web), "\t" * 1_500_000, []
    web.ask("enqueue", name="/app/q", value=value)
    with monkeypatch.context() as patch:
        patch.setattr(answers.JsonAnswers, "_has_memory_for", lambda *_: False)
        assert web.ask("take", **mine)["error"] == "job_pending", "a refusal would deny the claim"
    render = answers.JsonAnswers._render
    monkeypatch.setattr(answers.JsonAnswers, "_render", lambda *given: drafts.append(1) or render(*given))
    taken = web.ask("take", **mine)
    assert (taken["error"], taken["attempt"], taken["value"] == value) == ("job_held", 1, True)
    assert len(drafts) > 10


def test_a_worker_can_tell_a_full_store_and_spare_the_attempt(service, web):
    web.ask("enqueue", name="/app/q", value="v")
    key = "/app/q/jobs/"
    probe = {
        "when": [{"key": key, "compare": "<", "version": 0}],
        "then": [{"op": "put", "key": key, "value": ""}],
    }
    assert web.ask("txn", **probe)["error"] == "condition_failed"
    mine = worker(web)
    fill(service)
    assert web.ask("txn", **probe)["error"] == "space_exceeded"
    for _ in range(3):
        assert web.ask("take", **mine)["attempt"] == 1
        assert web.ask("fail", **mine, is_attempt=False)["ok"]


@pytest.mark.parametrize("seed", draws(range(2)))
def test_drawn_requests_of_workers_agree_with_a_plain_queue(seed, service):
    rng, clients = Random(seed), [service.plain(name) for name in service.names]
    workers = [worker(service.root) for _ in range(3)]
    free, held, attempts, marks = [], {}, {}, {}  # `held` has a job and its token, by lease
    for number in range(150):
        client, mine, op = (
            rng.choice(clients),
            rng.choice(workers),
            rng.choice(["enqueue", "take", "take", "end"]),
        )
        if op == "enqueue":
            mark, priority = str(rng.randrange(60)), rng.choice([0, 100, 999])
            answer = client.ask(op, name="/app/q", value=str(number), priority=priority, once=mark)
            assert answer["is_new"] == (mark not in marks)
            assert marks.setdefault(mark, answer["job"]) == answer["job"]
            free += [(priority, number, answer["job"])] * answer["is_new"]
        elif op == "take":
            answer, had = client.ask(op, **mine), mine["lease"] in held
            assert answer.get("error") == ("job_held" if had else None if free else "queue_empty")
            if answer["ok"]:
                free.remove(job := min(free))
                held[mine["lease"]], attempts[job] = (job, answer["token"]), attempts.get(job, 0) + 1
            for job, token in filter(None, [held.get(mine["lease"])]):
                told = answer["value"], answer["job"], answer["token"], answer["attempt"]
                assert told == (str(job[1]), job[2], token, attempts[job])
        else:
            job, token = held.pop(mine["lease"], (None, 1))
            end = rng.choice(
                [{"op": "done"}, {}, {"is_attempt": False}, {"attempts": 1}, {"delay_ms": 10**9}]
            )
            answer = client.ask(**{"op": "fail", **mine, "token": token} | end)
            assert answer.get("error") == (None if job else "job_lost")
            if job and end in ({}, {"is_attempt": False}):
                free.append(job)
                attempts[job] -= bool(end)


def test_a_semaphore_has_the_keys_of_pythons_and_each_holder_puts_its_key_twice(service, web):
    places = [worker(web, "/app/s") | {"size": 2} for _ in range(3)]
    first, second, third = (web.ask("lock", **place) for place in places)
    assert (first["ok"], second["ok"], third["error"]) == (True, True, "lock_pending")
    assert web.ask("lock", **places[0], token=first["token"])["ok"]

    def keys():
        items = sorted(web.ask("list", prefix="/app/s/")["items"], key=lambda each: each["create_revision"])
        return [(each["value"], each["version"]) for each in items]

    assert keys() == [("size=2", 2), ("size=2", 2), ("size=2", 1)]
    web.send("lock", **places[2], token=third["token"], wait=60)
    assert not web.answers(1)
    service.root.ask("delete", key=second["key"])
    assert web.answers()[0]["ok"] and keys() == [("size=2", 2)] * 2
    assert web.ask("lock", **places[1], token=second["token"])["error"] == "lock_lost"
    other = web.ask("lock", **worker(web, "/app/s"), size=3, wait=5)
    assert (other["error"], other["other_size"]) == ("sizes_differ", 2)


def test_a_slot_waits_behind_a_lock_and_is_taken_in_a_full_store(service, web):
    lock, slot = worker(web, "/app/s"), worker(web, "/app/s")
    assert web.ask("lock", **lock)["ok"]
    fill(service)
    web.send("lock", **slot, size=5, wait=60)
    assert not web.answers(1)
    service.root.ask("revoke_lease", lease=lock["lease"])
    assert web.answers()[0]["ok"]


def test_a_refused_second_put_leaves_the_contender_pending(service, web, monkeypatch):
    place, admit = worker(web, "/app/s") | {"size": 1}, Gate.admit

    def admit_in_time(gate, frame, now, bodies):
        if frame.is_write and service.gateway(service.leading)._gate is gate and next(are_late):
            frame.expires_at = now
        return admit(gate, frame, now, bodies)

    with monkeypatch.context() as patch:
        are_late = iter([False, True])
        patch.setattr(Gate, "admit", admit_in_time)
        answer = web.ask("lock", **place)
    assert (answer["error"], answer["retry"]) == ("lock_pending", False)
    assert web.ask("lock", **place, token=answer["token"])["ok"]


RECIPES = [
    {"op": "add", "key": "/n"},
    {"op": "put", "key": "/k", "value": "", "ttl": 5},
    {"op": "rate", **LIMIT},
    {"op": "enqueue", "name": "/q", "value": ""},
    {"op": "take", "name": "/q", "lease": 1},
    {"op": "done", "name": "/q", "lease": 1, "token": 1},
    {"op": "fail", "name": "/q", "lease": 1, "token": 1},
    {"op": "work", "name": "/q", "lease": 1},
    {"op": "await_job", "name": "/q", "lease": 1, "place": 1},
]


def test_a_cluster_that_has_not_raised_its_version_refuses_each_recipe_without_a_change():
    cluster = MemoryCluster(1, records_history=True)
    cluster.crash("n3")
    cluster.leader()
    cluster.run(1)
    before = cluster.status("n1")["revision"]
    for name in ("n1", "n2"):
        errors = [Plain(cluster, name).ask(**request)["error"] for request in RECIPES]
        assert errors == ["upgrade_needed"] * len(RECIPES)
    assert cluster.status("n1")["revision"] == before
    web = Plain(cluster, "n1")  # a semaphore has only plain keys, so it needs no raise
    assert web.ask("lock", name="/s", lease=web.ask("grant_lease", ttl=60)["lease"], size=2)["ok"]
    cluster.start("n3")
    cluster.run(5)
    assert Plain(cluster, "n1").ask(**RECIPES[0])["value"] == 1


def test_a_node_that_is_only_behind_the_raise_lets_the_client_try_again(service, node, web):
    versions, mine = iter([6]), {"name": "/app/q", "lease": web.ask("grant_lease", ttl=60)["lease"]}
    service.gateway(node)._dependencies.applier.cluster_version = lambda: next(versions, 7)
    assert web.ask("work", **mine)["retry"] and web.ask("work", **mine)["ok"]
