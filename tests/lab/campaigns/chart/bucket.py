"""An S3 server for the pods of an installation, and the archive in it."""

import socket
from contextlib import contextmanager

from tests.lab.campaigns.chart.engine import GATEWAY, Forwarder, wait_long_for
from tests.system.archive.seaweed import BUCKET, Seaweed

ARCHIVE, MOMENT = f"s3://{BUCKET}/assent", f"s3://{BUCKET}/moment.backup"


@contextmanager
def bucket(own, secret, **more):
    """Runs an S3 server that pods reach, and makes a secret with its variables and `more`."""
    with Seaweed(own.plane.server.program("weed"), own.engine.directory / f"s3-{own.namespace}") as store:
        port = int(store.variables["AWS_ENDPOINT_URL"].rpartition(":")[2])
        variables = {name: value.replace("127.0.0.1", GATEWAY) for name, value in store.variables.items()}
        literals = " ".join(f"'--from-literal={name}={value}'" for name, value in (variables | more).items())
        own.run(f"kubectl create secret generic {secret} {literals}")
        listener = socket.create_server((GATEWAY, port))
        with Forwarder(listener, lambda: socket.create_connection(("127.0.0.1", port))):
            yield


def export_moment(own, revision):
    """Waits until the archive has this revision, and writes it to MOMENT."""
    pod = wait_long_for("the archiver", lambda: own.pod("assent-archive"))
    container = wait_long_for("its container", lambda: pod.container)
    export = ["assent", "snapshot", "export", ARCHIVE, MOMENT, "--rev", revision]
    wait_long_for(f"revision {revision} in the archive", lambda: container.run(export).returncode == 0)
