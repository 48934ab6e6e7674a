"""A client of etcd's JSON gateway that writes numbers with 14 digits, as Lua's JSON does in APISIX."""

import json
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

from bench.peers.etcd_cluster import encoded
from tests.harness.waiting import WAIT_SECONDS

KEY = encoded(b"/apisix/routes/1")


def watch_and_compare(url):
    """Reads, watches from the next revision, and updates what it has read. Returns the last revision."""
    with closing(_connect(url)) as calls, closing(_connect(url)) as watching:
        _ask(calls, "kv/put", f'{{"key": "{KEY}"}}').read()
        found = json.load(_ask(calls, "kv/range", f'{{"key": "{KEY}"}}'))
        start, changed = int(found["header"]["revision"]) + 1, int(found["kvs"][0]["mod_revision"])
        create = f'{{"key": "{KEY}", "start_revision": {start:.14g}}}'
        stream = _ask(watching, "watch", f'{{"create_request": {create}}}')
        compare = f'{{"key": "{KEY}", "target": "MOD", "mod_revision": {changed:.14g}}}'
        update = f'{{"compare": [{compare}], "success": [{{"request_put": {{"key": "{KEY}"}}}}]}}'
        updated = json.load(_ask(calls, "kv/txn", update))
        assert updated.get("succeeded"), updated
        while "events" not in (result := json.loads(stream.readline())["result"]):
            assert not result.get("canceled"), result
        assert [each["kv"]["mod_revision"] for each in result["events"]] == [updated["header"]["revision"]]
        return int(updated["header"]["revision"])


def _connect(url):
    return HTTPConnection(urlsplit(url).netloc, timeout=WAIT_SECONDS)


def _ask(connection, method, text):
    connection.request("POST", f"/v3/{method}", text)
    answer = connection.getresponse()
    assert answer.status == 200, answer.read()
    return answer
