"""A worker with one lease in JSON, and the end of a job with writes, at the leader and through a follower."""

from itertools import count

import pytest

from kvstore import protocol
from kvstore.gateway.json import answers
from kvstore.gateway.json.operations import translate


@pytest.fixture
def mine(web):
    return {"name": "/app/q", "lease": web.ask("grant_lease", ttl=600)["lease"]}


def enqueue(client, *values):
    return [client.ask("enqueue", name="/app/q", value=value)["job"] for value in values]


def claim(job, **fields):
    return {"job": job["job"], "token": job["token"], **fields}


def numbered(client):
    session = client.ask("open_session")["session"]
    return ({"session": session, "sequence": each, "oldest_open": each} for each in count(1))


def test_one_request_ends_and_takes_a_whole_batch(web, mine):
    ids = enqueue(web, *map(str, range(66)))
    jobs = web.ask("work", **mine, count=64)["jobs"]
    assert [(each["job"], each["value"], each["attempt"]) for each in jobs] == [
        (ids[number], str(number), 1) for number in range(64)
    ]
    ends = [claim(each, op="done") for each in jobs[:60]]
    ends += [
        claim(jobs[60], op="fail", delay_ms=600_000),
        claim(jobs[61], op="fail", attempts=1, error="bad"),
        claim(jobs[62], op="done", token=1),
    ]
    answer = web.ask("work", **mine, count=1, ends=ends)
    assert (answer["ended"], answer["more"], answer["place"]) == ([True] * 62 + [False], False, 0)
    assert answer["claims"] == [*map(claim, jobs[62:] + answer["jobs"])]
    [dead] = web.ask("work", **mine | {"name": "/app/q/dead"}, count=5)["jobs"]
    assert (dead["job"], dead["failed_attempts"], dead["last_error"]) == (ids[61], 1, "bad")


def test_a_worker_waits_in_line_without_a_write(service, web, mine):
    place = web.ask("work", **mine, count=1, joins=True)["place"]
    assert translate(b'{"op":"await_job","name":"/q","lease":1,"place":1}').kind == protocol.READ
    assert not web.ask("await_job", **mine, place=place, wait=1)["is_ready"]
    web.send("await_job", **mine, place=place, wait=60)
    assert not web.answers(1)
    enqueue(service.root, "v")
    assert web.answers()[0]["is_ready"]
    assert web.ask("work", **mine, count=1, joins=True)["place"] == 0
    assert web.ask("await_job", **mine, place=place, wait=60)["is_ready"], "the place is gone"


def test_large_jobs_are_rendered_in_steps_and_outlast_a_lack_of_room(web, mine, monkeypatch):
    values, in_session, drafts = ["\t" * 700_000, {"base64": "////" * 200_000}], numbered(web), []
    enqueue(web, *values)
    put, work = next(in_session), next(in_session) | {"oldest_open": 1}
    with monkeypatch.context() as patch:
        patch.setattr(answers.JsonAnswers, "_has_memory_for", lambda *_: False)
        web.send("put", key="/app/k", value="", **put, id=1)  # with which it must not share a batch
        web.send("work", **mine, count=2, **work, id=2)
        assert web.cluster.gather(web)[2].get("error") == "outcome_unknown", "a refusal would deny the claims"
    render = answers.JsonAnswers._render
    monkeypatch.setattr(answers.JsonAnswers, "_render", lambda *given: drafts.append(1) or render(*given))
    jobs = web.ask("work", **mine, count=2, **work)["jobs"]
    assert [each["value"] for each in jobs] == values and len(drafts) > 5


def test_a_worker_passes_more_than_a_client_may_leave_unread(web, mine):
    ends, in_session = [], numbered(web)
    for _ in range(36):
        enqueue(web, "x" * 1_000_000)
        [job] = web.ask("work", **mine, count=1, ends=ends, **next(in_session))["jobs"]
        ends = [claim(job, op="done")]


def test_a_job_ends_together_with_writes_or_stays_held(web, mine):
    enqueue(web, "a", "b")
    first, second = web.ask("work", **mine, count=2)["jobs"]
    then = [{"op": "put", "key": f"/app/r/{each}", "value": "", "ttl": 600} for each in range(40)]
    refused = web.ask("done", **mine, **claim(first), then=[*then, {"op": "delete", "key": "/secret"}])
    assert refused["error"] == "permission_denied"
    revision = web.ask("done", **mine, **claim(first), then=then)["revision"]
    items = web.ask("list", prefix="/app/r/")["items"]
    assert {each["mod_revision"] for each in items} == {revision}
    assert len({each["lease"] for each in items}) == 40
    late = web.ask("done", **mine, **claim(first), then=[{"op": "delete_prefix", "prefix": "/app/r/"}])
    assert late["error"] == "job_lost" and web.ask("list", prefix="/app/r/")["items"] == items
    assert web.ask("work", **mine)["claims"] == [claim(second)]


def test_a_cluster_of_release_2_0_refuses_only_what_is_new(service, node, web, mine):
    service.gateway(node)._dependencies.applier.cluster_version = lambda: 6
    for op, fields in ("work", {}), ("await_job", {"place": 1}), ("done", {"token": 1, "then": []}):
        assert "needs release 3.0" in web.ask(op, **mine, **fields)["message"]
    assert web.ask("done", **mine, token=1)["error"] == "job_lost"


@pytest.mark.parametrize(
    ("op", "fields", "said"),
    [
        ("work", '"count":65', "count must be from 0 to 64"),
        ("work", '"joins":1', "joins must be true or false"),
        ("work", f'"ends":[{",".join(["{}"] * 65)}]', "ends has at most 64"),
        ("work", '"ends":[{"job":"a","token":1}]', "op must be done or fail"),
        ("work", '"ends":[{"op":"done","token":1}]', "needs the field job"),
        ("work", '"ends":[{"op":"done","job":"a","token":1,"then":[]}]', 'has no field "then"'),
        ("done", '"token":1,"job":""', "job must be the id"),
        ("done", '"token":1,"then":[{"op":"put","key":"k","value":"","ttl":0}]', "ttl must be 1 or more"),
        ("done", '"token":1,"then":[{"op":"put","key":"k","value":"","ttl":5,"lease":1}]', "leave out lease"),
    ],
)
def test_a_mistake_is_named(op, fields, said):
    assert said in translate(f'{{"op":"{op}","name":"/q","lease":1,{fields}}}'.encode()).message
