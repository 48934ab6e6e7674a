"""A PostgreSQL of a campaign's own, which listens only at a socket in its temporary folder."""

import os
import shutil
import signal
import subprocess
import tempfile
from contextlib import contextmanager
from unittest import mock

import psutil
import psycopg

from tests.harness.waiting import wait_for
from tests.lab.campaigns.patroni.databases import user_of_databases


@contextmanager
def postgres(programs):
    """Yields a connection. Meanwhile the environment leads all clients of PostgreSQL to this server."""
    with tempfile.TemporaryDirectory() as folder:
        if user := user_of_databases():
            shutil.chown(folder, user)
        variables = {name: value for name, value in os.environ.items() if not name.startswith("PG")}
        variables |= {"PGHOST": folder, "PGUSER": "bank", "PGDATABASE": "postgres"}
        options = {"user": user, "cwd": folder, "stdout": subprocess.DEVNULL}
        with mock.patch.dict(os.environ, variables, clear=True):
            subprocess.run(
                [programs / "initdb", "-N", "-Atrust", "-Ubank", "-Eutf8", "data"], check=True, **options
            )
            command = [programs / "postgres", "-Ddata", "-k", folder, "-h", "", "--log_min_messages=panic"]
            with subprocess.Popen(command, **options) as server:
                try:
                    wait_for(lambda: subprocess.call([programs / "pg_isready", "-q"]) == 0, "PostgreSQL")
                    with psycopg.connect(autocommit=True) as database:
                        yield database
                finally:
                    server.send_signal(signal.SIGINT)


def is_a_row_awaited(database):
    return bool(database.execute("SELECT 1 FROM pg_locks WHERE NOT granted").fetchall())


def is_paused(process_id):
    try:
        return psutil.Process(process_id).status() == psutil.STATUS_STOPPED
    except psutil.NoSuchProcess:
        return False
