"""After a clock was a day ahead: a doubtful time is refused, and `history set-time` ends the doubt."""

import json
from datetime import UTC, datetime

from click.testing import CliRunner

from kvstore.cli import cli, exit_codes
from kvstore.client import Client
from tests.unit.kvstore.client.fake_server import FakeCluster

THEN, DAY = 1_700_000_000, 86_400


def test_the_time_goes_back_once_and_no_stamp_changes():
    def typed(*words):
        return CliRunner().invoke(cli, ["--endpoints", cluster.endpoints[0], "--keys", "", *words])

    with FakeCluster(1) as cluster, Client(cluster.endpoints, timeout_seconds=30) as client:
        for seconds in (THEN, THEN + DAY, THEN + 60):
            cluster.tell_time(seconds)
            client.put("/a", str(seconds))
        stamps = [each.stamp for each in client.history.log("/a").entries]
        doubtful = datetime.fromtimestamp(THEN + 90, UTC).isoformat()
        refused = typed("revert", "/a", "--to", doubtful, "--yes")
        assert refused.exit_code == exit_codes.REFUSED and "a revision from" in refused.stderr
        answers = [json.loads(typed("history", "set-time", "-w", "json").stdout) for _ in range(2)]
        assert [each["set_back_seconds"] for each in answers] == [DAY - 60, 0]
        assert "stays as it is" in typed("history", "set-time").stdout
        client.put("/a", "later")
        newest, *earlier = [each.stamp for each in client.history.log("/a").entries]
        assert (newest.time.timestamp(), earlier) == (THEN + 60, stamps)
