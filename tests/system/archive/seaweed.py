"""SeaweedFS as a real S3 server on loopback, which can be killed and slowed."""

import json
import signal
import subprocess
import threading
import time
from contextlib import suppress

from s3fs import S3FileSystem

from kvstore.testing.ports import free_ports
from tests.harness.small_s3 import BUCKET, environment

START_SECONDS = 120
PARTS = ("master", "volume", "filer", "s3")


class Seaweed:
    def __init__(self, program, directory):
        ports = iter(free_ports(2 * len(PARTS)))
        flags = {f"{part}.{kind}": next(ports) for part in PARTS for kind in ("port", "port.grpc")}
        self.variables = environment(f"http://127.0.0.1:{flags['s3.port']}")
        keys = {
            "accessKey": self.variables["AWS_ACCESS_KEY_ID"],
            "secretKey": self.variables["AWS_SECRET_ACCESS_KEY"],
        }
        user = {"name": "tester", "credentials": [keys], "actions": ["Admin", "Read", "Write", "List"]}
        directory.mkdir()
        (directory / "s3.json").write_text(json.dumps({"identities": [user]}))
        flags |= {"dir": directory, "ip": "127.0.0.1", "ip.bind": "127.0.0.1", "master.telemetry": "false"}
        flags |= {"s3": "true", "s3.config": directory / "s3.json", "s3.port.iceberg": 0}
        flags |= {"master.volumeSizeLimitMB": 256, "volume.max": 40}
        flags |= {f"{part}.localSocket": directory / f"{part}.sock" for part in ("filer", "s3")}
        self.command = [program, "server", *(f"-{name}={value}" for name, value in flags.items())]
        self.directory, self.process = directory, None
        self.is_slow, self.ends = threading.Event(), threading.Event()
        self.brake = threading.Thread(target=self._stutter)

    def __enter__(self):
        self.brake.start()
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.ends.set()
        self.brake.join()
        self.kill()

    def files(self):
        return S3FileSystem(
            key=self.variables["AWS_ACCESS_KEY_ID"],
            secret=self.variables["AWS_SECRET_ACCESS_KEY"],
            endpoint_url=self.variables["AWS_ENDPOINT_URL"],
            client_kwargs={"region_name": self.variables["AWS_DEFAULT_REGION"]},
        )

    def start(self):
        """Returns once the bucket takes a write."""
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(self.command, cwd=self.directory, stdout=log, stderr=log)
        files, ends_at = self.files(), time.monotonic() + START_SECONDS
        while time.monotonic() < ends_at and self.process.poll() is None:
            with suppress(Exception):
                files.call_s3("create_bucket", Bucket=BUCKET)
            with suppress(Exception):
                for number in range(10):  # after the first, it may stall while it makes its volumes
                    files.pipe_file(f"{BUCKET}/ready-{number}", b"x" * 100_000)
                return
            time.sleep(0.5)
        raise TimeoutError(f"SeaweedFS does not serve:\n{(self.directory / 'log').read_text()[-3000:]}")

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def _stutter(self):
        """While it is slow, the server runs for 50 ms in each 350 ms."""
        while not self.ends.wait(0.05):
            if self.is_slow.is_set():
                process = self.process
                process.send_signal(signal.SIGSTOP)
                time.sleep(0.3)
                process.send_signal(signal.SIGCONT)
