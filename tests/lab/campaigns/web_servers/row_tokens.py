"""Runs the SQL of docs/client.md on PostgreSQL, with two holders of a lock that each deposit 1.

The first is paused before one of its statements until it has lost the lock. It goes on when the second has
come to one of its own. All such pairs are tried, and the balance must count each deposit that was accepted.
"""

import itertools
import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import psycopg

from kvstore.client import Client, NotHeld
from tests.harness.waiting import wait_for
from tests.lab.campaigns.web_servers.postgres import is_a_row_awaited, is_paused
from tests.promises.docs.markdown import ROOT, blocks

REFUSED = 3  # an exit code
# It stores the token only with the write, and shows that this check can find a loss.
FAULTY = [
    "SELECT balance FROM accounts",
    "UPDATE accounts SET balance = :balance, token = :token WHERE token <= :token",
]


def deposit(statements):
    code = REFUSED
    with (
        psycopg.connect(autocommit=True) as database,
        Client(timeout_seconds=60) as client,
        suppress(NotHeld),
        client.lock("/locks/account", ttl_seconds=2) as held,
    ):
        values = {"token": held.token}
        for statement in statements:
            if statement == "PAUSE":
                signal.raise_signal(signal.SIGSTOP)
                continue
            result = database.execute(re.sub(r":(\w+)", r"%(\1)s", statement), values)
            if result.rowcount == 0:
                database.rollback()
                break
            if statement.startswith("SELECT"):
                values["balance"] = result.fetchone()[0] + 1
        else:
            code = 0
    return code


@contextmanager
def holder(database, variables, statements, pause_at):
    """Yields its process when that is paused, or waits for the other one's transaction."""
    command = [sys.executable, "-m", __name__, *statements[:pause_at], "PAUSE", *statements[pause_at:]]
    with subprocess.Popen(command, env=os.environ | variables) as process:
        try:
            wait_for(lambda: is_paused(process.pid) or is_a_row_awaited(database), "a holder's pause")
            yield process
        finally:
            process.kill()


def goes_on_to_its_end(process):
    process.send_signal(signal.SIGCONT)
    return process.poll() is not None


def lost_deposits(database, variables, statements, first_at, second_at):
    database.execute("UPDATE accounts SET balance = 0")
    with (
        holder(database, variables, statements, first_at) as first,
        holder(database, variables, statements, second_at) as second,
    ):
        wait_for(lambda: goes_on_to_its_end(first) or (is_paused(second.pid) and is_a_row_awaited(database)))
        wait_for(lambda: goes_on_to_its_end(second) and goes_on_to_its_end(first))
    assert first.returncode in (0, REFUSED) and second.returncode == 0
    [balance] = database.execute("SELECT balance FROM accounts").fetchone()
    return 1 + (first.returncode == 0) - balance


def run(database, variables):
    [sql] = [each.text.splitlines() for each in blocks(ROOT / "docs" / "client.md") if each.info == "sql"]
    database.execute("CREATE TABLE accounts AS SELECT 1 AS id, 0 AS balance, 0::bigint AS token")
    assert lost_deposits(database, variables, FAULTY, 1, 1) == 1
    orders = [
        (statements, *pauses)
        for statements, places in [(sql, range(4)), (["BEGIN", *sql, "COMMIT"], range(1, 5))]
        for pauses in itertools.product(places, repeat=2)
    ]
    assert [order for order in orders if lost_deposits(database, variables, *order)] == []
    return f"the manual's SQL lost no deposit in {len(orders)} orders of two paused holders"


if __name__ == "__main__":
    sys.exit(deposit(sys.argv[1:]))
