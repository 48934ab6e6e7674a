"""A node of the present code on the data and keys that a release has left."""

from pathlib import Path
from shutil import unpack_archive

from kvstore.client import Client
from kvstore.system.key_files import ClientKeys, read_client_keys
from tests.harness.process_cluster import ProcessCluster

WAIT_SECONDS = 30.0


class LeftCluster(ProcessCluster):
    def __init__(self, directory: Path, version: str) -> None:
        unpack_archive(Path(__file__).with_name(f"released-{version}.zip"), directory)
        for key_file in directory.glob("*.key"):
            key_file.chmod(0o600)
        super().__init__(directory, 1, arguments=["--keys", str(directory / "cluster.key")])

    def client_keys(self) -> ClientKeys:
        return read_client_keys(self.directory / "root.key")

    def client(self, user: str) -> Client:
        return Client(self.endpoints, keys=self.directory / f"{user}.key", timeout_seconds=WAIT_SECONDS)
