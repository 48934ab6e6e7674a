"""Destroys clusters and restores them from their archives: `python -m tests.system.archive --disasters 50`.

Each story with `--stories N` also draws copied disks, old volumes that return, and a second archive.
With `--weed PROGRAM` the archives lie in SeaweedFS, which is killed and slowed meanwhile. One
further archive lies in a bucket with versioning.
"""

import argparse
import os
import random
import shutil
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.small_s3 import BUCKET
from tests.system.archive.commands import WAIT_SECONDS, Commands
from tests.system.archive.disaster import disaster, has_reached
from tests.system.archive.two_pasts import two_pasts
lazy from kvstore.archive.bucket import PART_BYTES, Bucket
lazy from kvstore.client import Client
lazy from tests.system.archive.seaweed import Seaweed

OUTAGE_SECONDS = 2  # the server is gone this long, and the archiver then lives this long
MAX_LOST_SECONDS = {"directory": 2, "S3": 5}


def try_large_and_many(directory, server):
    """A backup that is uploaded in parts, and a listing of more than one page."""
    os.environ.update(server.variables)

    bucket = Bucket(f"s3://{BUCKET}/many")
    for number in range(1100):
        bucket.write(f"{number}", b"x")
    assert len(bucket.sizes()) == 1100
    with KeyedCluster(directory, size=1) as cluster, Commands(cluster, server.variables) as assent:
        with Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=60) as client:
            for number in range(count := 3 * PART_BYTES >> 20):
                client.put(f"/large/{number}", os.urandom(1 << 20))
        assent.run("snapshot", "save", f"s3://{BUCKET}/large")
        assert assent.json("snapshot", "inspect", f"s3://{BUCKET}/large")["keys"] == count
        said = assent.run("snapshot", "list", f"s3://{BUCKET}/many", expect=13, AWS_SECRET_ACCESS_KEY="wrong")
        assert "credentials" in said.stderr
    print(f"ok: a listing of 1100 objects, a backup of {count} MiB in parts, and a wrong secret", flush=True)


def try_versions(directory, server, draw):
    """A bucket with versioning keeps each heartbeat, and SeaweedFS shows its paths as empty objects."""
    files, bucket = server.files(), "versioned"
    files.call_s3("create_bucket", Bucket=bucket)
    files.call_s3("put_bucket_versioning", Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})

    def beats(path):
        versions = files.call_s3("list_object_versions", Bucket=bucket, Prefix=f"{path}/").get("Versions", ())
        return sum(each["Key"] == f"{path}/heartbeat" for each in versions)

    with KeyedCluster(directory / "beats", size=1) as cluster, Commands(cluster, server.variables) as assent:
        assent.start("snapshot", "schedule", f"s3://{bucket}/quiet", "--continuous", "--no-heartbeat")
        cluster.wait_for("the only heartbeat", lambda: beats("quiet"), WAIT_SECONDS)
        assent.start("snapshot", "schedule", f"s3://{bucket}/usual", "--continuous")
        cluster.wait_for("three heartbeats", lambda: beats("usual") >= 3, WAIT_SECONDS)
        revision = assent.json("put", "/last", "1")["revision"]
        cluster.wait_for(
            "the put", lambda: has_reached(assent, f"s3://{bucket}/quiet", revision), WAIT_SECONDS
        )
        assert beats("quiet") == 1 and assent.log.read_text().count("may keep versions") == 1
    disaster(directory, draw, archive=f"s3://{bucket}/lost", variables=server.variables, kills=0)
    print("ok: a versioned bucket gets one warning or one heartbeat, and its archive is restored", flush=True)


def with_server(server, number):
    """Every third disaster has a slow server, and every third one that is killed under the archiver."""

    def restart():
        server.kill()
        time.sleep(OUTAGE_SECONDS)
        server.start()
        time.sleep(OUTAGE_SECONDS)

    server.is_slow.set() if number % 3 == 1 else server.is_slow.clear()
    harass = restart if number % 3 == 2 else None
    options = {"archive": f"s3://{BUCKET}/archive-{number}", "variables": server.variables, "calm_seconds": 6}
    return options | ({"harass": harass, "kills": 1} if harass else {})


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--disasters", type=int, default=50)
    parser.add_argument("--stories", type=int, default=0)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6))
    parser.add_argument("--weed", type=Path, help="the program of SeaweedFS")
    arguments = parser.parse_args()
    directory, outcomes = Path(tempfile.mkdtemp(prefix="assent-disasters-")), []
    print(f"seed {arguments.seed}; after a failure, the logs stay in {directory}", flush=True)
    for number in range(arguments.stories):
        told = two_pasts(directory / "story", random.Random(arguments.seed + number))
        print(f"seed {arguments.seed + number}: {told}", flush=True)
        shutil.rmtree(directory / "story")
    with ExitStack() as stack:
        server = None
        if arguments.weed:
            server = stack.enter_context(Seaweed(arguments.weed.resolve(), directory / "seaweed"))
            try_large_and_many(directory / "large", server)
            try_versions(directory / "versions", server, random.Random(arguments.seed))
        for number in range(arguments.disasters):
            draw = random.Random(arguments.seed + number)
            options = {"kills": draw.randrange(3)} | (with_server(server, number) if server else {})
            outcomes.append(disaster(directory / str(number), draw, **options))
            print(f"{number + 1:3}: {outcomes[-1]}", flush=True)
            shutil.rmtree(directory / str(number))
    shutil.rmtree(directory)
    if not outcomes:
        return 0
    lost, kind = [outcome.lost_seconds for outcome in outcomes], "S3" if server else "directory"
    print(
        f"all restores are right. Writes lost, {kind}: median {median(lost):.2f} s, at most {max(lost):.2f} s"
    )
    return int(max(lost) > MAX_LOST_SECONDS[kind])


if __name__ == "__main__":
    sys.exit(main())
