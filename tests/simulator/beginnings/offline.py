"""What is done to the directories of stopped nodes: a recovery, a restore, and what an earlier release left.

Production's commands work on real files. So a simulated disk is copied to a temporary folder, and back.
"""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from unittest.mock import patch

from kvstore.backup import recover, restore
from kvstore.backup.salvage import salvage
from kvstore.protocol.admin import join_address
from raft import replica
from raft.core.entries import EntryBatch, EntryKind, HardState
from raft.core.membership import Configuration
from raft.disk import refounding
from raft.disk.checksummed_json import write_fields
from raft.disk.data_directory import IDENTITY_NAME, LOG_NAME, DataDirectory
from raft.disk.file_system import FailStop
from tests.simulator.beginnings.cluster import ListedCluster
from tests.simulator.cluster import CLUSTER_ID, SimulatedNode, peer_endpoint
from tests.simulator.disk import directory_of
from tests.simulator.rules.ledger import Directory, Founding, Reign, Root

OLD_ENTRIES = 4


def recover_from(node: SimulatedNode) -> int:
    """`assent cluster recover`. Returns the index at which the new cluster begins."""
    with _copy_of(node) as path, closing(recover.Recovery(path)) as recovery:
        index = recovery.look().state.log_index
        with _made_for(node, path):
            recovery.carry_out(peer_endpoint(node.name))
    return index


def refound(cluster: ListedCluster, node: SimulatedNode, members: dict[str, str]) -> None:
    """The library's `recover`. The directory keeps its id, and its whole log begins a new founding."""
    drawn = SimpleNamespace(urandom=node.rng.randbytes)
    with _copy_of(node) as path, patch.object(refounding, "os", drawn):
        replica.recover(path, members)
        _put_back(node, path)
        with (
            closing(DataDirectory(path, f"{CLUSTER_ID:016x}", node.name)) as it,
            closing(it.open_log()) as log,
        ):
            found = log.load()
    terms = node.data.founding.committed[: found.first_index - 1] + [term for term, _, _ in found.entries]
    first = found.snapshot.configuration if found.snapshot else found.entries[0][2]
    node.data.begin_again()
    node.data.join(_enter_founding(cluster, node.data, first, terms))


def _enter_founding(cluster: ListedCluster, founder: Directory, first: bytes, terms: list[int]) -> Founding:
    """Tells the ledger of committed entries that no witness has seen. All have the configuration `first`."""
    founding = Founding(len(cluster.ledger.foundings) + 1, Root(), Reign(founder, terms[0], []))
    founding.first_entry = terms[0], int(EntryKind.CONFIGURATION), first
    founding.configurations = [(1, terms[0], Configuration.decode(first))]
    founding.committed, founding.committed_in = terms, {terms[-1]: len(terms)}
    cluster.ledger.foundings.append(founding)
    return founding


def restore_from(source: SimulatedNode, nodes: list[SimulatedNode], token: str) -> int:
    """`assent snapshot restore` on each of `nodes`, with a file of the source's state. Returns its index."""
    members = {node.name: peer_endpoint(node.name) for node in nodes}
    with _copy_of(source) as path:
        index = salvage(path, file := path.parent / "backup").log_index
        for node in nodes:
            with _made_for(node, new := path.parent / node.name):
                restore.restore_node(file, name=node.name, data_dir=new, members=members, token=token)
    return index


@contextmanager
def _copy_of(node: SimulatedNode) -> Iterator[Path]:
    with TemporaryDirectory() as folder:
        path = Path(folder, "data")
        for name, content in node.disk.contents().items():
            file = path / name.relative_to(directory_of(node.name))
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content)
        yield path


@contextmanager
def _made_for(node: SimulatedNode, path: Path) -> Iterator[None]:
    """The directory that is made at `path` becomes the node's. Its random ids come from the seed."""
    node.lose_disk()
    drawn = SimpleNamespace(randbits=lambda _: node.storage_id, token_hex=lambda _: f"{node.storage_id:x}")
    with patch.object(restore, "secrets", drawn), patch.object(recover, "secrets", drawn):
        yield
    _put_back(node, path)


def _put_back(node: SimulatedNode, path: Path) -> None:
    top = directory_of(node.name)
    files = [path / IDENTITY_NAME, *sorted((path / LOG_NAME).iterdir())]
    contents = {top / file.relative_to(path): file.read_bytes() for file in files}
    node.disk.put_back(({top: b"", top / LOG_NAME: b"", **contents}, {top, top / LOG_NAME}))


def leave_old_data(cluster: ListedCluster, rng: Random) -> None:
    """A majority of the listed nodes has run an earlier release, which has recorded some ids or none."""
    nodes = [cluster.nodes[name] for name in cluster.listed]
    nodes = rng.sample(nodes, rng.choice([len(nodes), len(nodes), len(nodes) // 2 + 1]))
    known = nodes[: rng.choice([0, 0, 2]) if cluster.has_store else 0]
    ids = {node.name: join_address(peer_endpoint(node.name), node.storage_id) for node in known}
    members = Configuration(cluster.listed, addresses=cluster.listed | ids)
    entries = [(1, int(EntryKind.CONFIGURATION), members.encode())]
    entries += [(1, int(EntryKind.NOOP), b"")] * (OLD_ENTRIES - 1)
    directories = [cluster.ledger.directory(node.name, node.storage_id) for node in nodes]
    founding = _enter_founding(cluster, directories[0], members.encode(), [1] * OLD_ENTRIES)
    for node, directory in zip(nodes, directories):
        directory.is_of_earlier_release = True
        directory.join(founding)
        _write_old(cluster, node, EntryBatch(1, entries), has_snapshot=rng.random() < 0.6)


def _write_old(cluster: ListedCluster, node: SimulatedNode, batch: EntryBatch, *, has_snapshot: bool) -> None:
    path, cluster_id = directory_of(node.name), f"{CLUSTER_ID:016x}"
    with closing(DataDirectory(path, cluster_id, node.name, node.disk)) as directory:
        log = directory.open_log(segment_bytes=cluster.swarm.segment_bytes)
        log.load()
        log.append(HardState(1, None, batch.last_index), None if has_snapshot else batch)
        if has_snapshot:
            machine = cluster.new_machine()
            machine.apply(1, [None] * batch.last_index)
            log.begin_snapshot(batch.last_index, 1, batch.entries[0][2])
            log.append_snapshot(b"".join(machine.snapshot()))
            log.commit_snapshot(replaces_log=True)
        log.sync()
        log.close()
    fields = {
        "format": 2,
        "cluster_id": cluster_id,
        "node_id": node.name,
        "storage_id": f"{node.storage_id:016x}",
    }
    listed = {"members": cluster.listed} if cluster.has_store else {}
    write_fields(FailStop(node.disk), path, IDENTITY_NAME, fields | listed)
