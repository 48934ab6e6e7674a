"""Keys, listening addresses, joining, wiped disks, forks, and what errors say."""

import shutil
import subprocess
import sys

import pytest

import raft
from actors import EndpointUnusable, MemoryNetwork, ZeroMqTransport
from actors.own_port import is_private
from actors.shared_key import SharedKey
from raft.changes import Verb
from raft.replica import Hooks, make_key_file
from tests.unit.project.tree import ROOT
from tests.unit.raft.deployment import Deployment, add, change, total, until
from tests.unit.raft.replicas import Adder, HandCluster


@pytest.fixture
def site(tmp_path):
    with Deployment(tmp_path) as site:
        yield site


def use_keys(site):
    site.options["keys"] = site.path / "key"
    make_key_file(site.path / "key")


@pytest.mark.nightly
@pytest.mark.parametrize("has_keys", [False, True])
def test_new_and_wiped_replicas_need_not_know_the_leader(site, has_keys, caplog):
    if has_keys:
        use_keys(site)
    follower = next(each for each in site.found("n1", "n2", "n3") if not each.is_leader)
    new = site.start("n4", follower.node_id, joins=True)
    assert "n4" in change(follower, Verb.ADD_VOTER, "n4", addresses=site.members("n4")).voters
    assert add(new, 1) == 6
    new.stop()
    shutil.rmtree(site.path / "n4")
    new = site.start("n4", follower.node_id, joins=True)
    until(lambda: "event=disk_lost" in caplog.text)
    assert "n4" in change(follower, Verb.RENEW, "n4").voters
    assert add(new, 1) == 7
    with pytest.raises(raft.ConfigurationRefused, match="not among the members: n9"):
        change(follower, Verb.REMOVE, "n9")
    assert "n4" in change(new, Verb.REMOVE, "n4").removed


@pytest.mark.nightly
def test_a_wiped_leader_is_renewed_with_its_first_settings(site):
    use_keys(site)
    other, _, leader = sorted(site.found("n1", "n2", "n3"), key=lambda each: each.is_leader)
    leader.stop()
    shutil.rmtree(site.path / leader.node_id)
    assert add(other, 1) == 6
    wiped = site.start(leader.node_id, "n1", "n2", "n3")
    assert len(change(other, Verb.RENEW, wiped.node_id).voters) == 3
    assert add(wiped, 1) == 7


def test_a_long_absent_voter_elects_a_member_that_it_has_never_heard_of():
    world = HandCluster()
    world.finish(world.leader().propose(b"5"))
    world.run(1)
    world.cut_off.add("n3")
    world.run(3)
    world.start("n4")
    world.finish(world.leader().change(Verb.REPLACE, "n2", "n4", addresses={"n4": world.members["n4"]}))
    world.run(1)
    world.crash("n1")
    world.crash("n2")
    world.run(3)
    world.cut_off.clear()
    assert world.finish(world.leader().propose(b"1")) == b"6"


@pytest.mark.nightly
@pytest.mark.parametrize("has_key", [False, True])
def test_a_replica_without_the_right_key_gets_nothing(site, has_key, caplog):
    use_keys(site)
    make_key_file(site.path / "other")
    first, _, third = site.found("n1", "n2", "n3")
    third.stop()
    shutil.rmtree(site.path / "n3")
    known = first.members.storage_ids["n3"]
    outsider = site.start("n3", "n1", "n2", keys=site.path / "other" if has_key else None)
    assert add(first, 1) == 6
    until(lambda: "peer=n3 reason='it has another key, or none" in caplog.text)
    assert (outsider.leader_id, outsider.read_local(b"")) == (None, b"0")
    assert first.members.storage_ids["n3"] == known


def test_a_key_file_is_private_and_never_replaced(tmp_path):
    make_key_file(path := tmp_path / "key")
    guard = SharedKey(path)
    with pytest.raises(FileExistsError):
        make_key_file(path)
    assert (path.stat().st_mode & 0o777, list(tmp_path.iterdir())) == (0o600, [path])
    assert SharedKey(path).pair == guard.pair
    assert guard.admit("peer", bytes(32), 0.0) is None


def test_keys_that_would_not_encrypt_are_refused(site):
    with pytest.raises(FileNotFoundError, match="make_key_file"):
        site.start("n1", keys=site.path / "key")
    (site.path / "key").write_text("password")
    with pytest.raises(ValueError, match="not a key file"):
        site.start("n1", keys=site.path / "key")
    with pytest.raises(ValueError, match="transport"):
        site.start("n1", keys=site.path / "key", transport=MemoryNetwork().transport())
    assert not (site.path / "n1").exists()


@pytest.mark.nightly
def test_a_replica_listens_at_one_address_and_logs_another(site):
    replica = site.start("n1", listen=site.at["n2"])
    assert (add(replica, 1), replica.members.addresses) == (1, site.members("n1"))
    with pytest.raises(EndpointUnusable):
        site.start("n2")


def test_without_a_key_a_replica_listens_only_on_loopback_unless_it_is_insecure(site, monkeypatch):
    monkeypatch.setattr(ZeroMqTransport, "endpoint", lambda *_: "tcp://192.0.2.1:7501")  # it binds loopback
    with pytest.raises(ValueError, match=r"without a key.*insecure=True"):
        site.start("n1", "n1")
    assert add(site.start("n1", "n1", insecure=True), 1) == 1


@pytest.mark.parametrize("host", ["127.0.0.1", "[::1]", "[::ffff:127.0.0.1]", "0.0.0.0", "[::]", "10.0.0.1"])
def test_which_ports_are_private(host):
    assert is_private(f"tcp://{host}:1") == ("127" in host or host == "[::1]") and is_private("ipc://socket")


def test_a_wildcard_means_loopback_on_one_machine_and_is_refused_among_several(site, monkeypatch):
    use_keys(site)
    wild = {name: at.replace("127.0.0.1", "0.0.0.0") for name, at in site.at.items()}
    replica = site.start("n1", members={"n1": wild["n1"]})
    assert (add(replica, 1), replica.members.addresses) == (1, site.members("n1"))
    monkeypatch.setattr("actors.own_port.is_own_address", lambda host: False)
    with pytest.raises(raft.ConfigurationRefused, match="listen="):
        replica.change(Verb.ADD_VOTER, "n2", addresses={"n2": wild["n2"]})
    members = {"n1": site.at["n1"], "n2": wild["n2"]}
    with pytest.raises(EndpointUnusable, match="listen="):
        site.start("n2", members=members)
    site.start("n2", members=members, joins=True)  # its list never enters a log


FORKS = """
import os, socket, sys
import pytest
from raft import ShuttingDown
from raft.replica import Replica
from tests.unit.raft.replicas import Adder

def make():
    return Replica("n1", Adder(), members={"n1": sys.argv[1]}, storage=sys.argv[2], forwards=True,
                   keys=sys.argv[3] or None, insecure=True)

parent, child = socket.socketpair()
with make() as replica:
    if is_tcp := sys.argv[1].startswith("tcp"):
        peer = socket.create_connection(("127.0.0.1", int(sys.argv[1].rpartition(":")[2])), 30)
        assert peer.recv(1)
    replica.apply(b"5")
    if pid := os.fork():
        child.close()
        assert parent.recv(1) and replica.apply(b"1") == b"6"
if not pid:
    parent.close()
    assert not replica.is_leader
    for call in (lambda: replica.apply(b"1"), lambda: replica.read(b""), replica.propose(b"1").outcome):
        pytest.raises(ShuttingDown, call).match("forked")
    child.send(b".")
    child.recv(1)
    sys.exit()
while is_tcp and peer.recv(100):
    pass
with make() as replica:
    assert replica.read(b"") == b"6"
parent.close()
assert os.waitpid(pid, 0)[1] == 0
"""


@pytest.mark.nightly
@pytest.mark.parametrize("kind", ["tcp", "keys", "wildcard", "ipc"])
def test_a_forked_child_holds_no_lock_port_or_connection(site, kind):
    at = site.at["n1"]
    at = {"ipc": f"ipc://{site.path}/peer", "wildcard": at.replace("127.0.0.1", "*")}.get(kind, at)
    if kind == "keys":
        use_keys(site)
    command = [sys.executable, "-c", FORKS, at, site.path / "n1", site.options.get("keys", "")]
    subprocess.run(command, cwd=ROOT, check=True, timeout=60)


@pytest.mark.nightly
def test_an_outdated_replica_tells_its_callers_and_its_hook_why(site):
    class Old(Adder):
        def _add(self, body):
            raise raft.Outdated("the command tea")

    marks = []
    site.start("n2", "n1")
    replica = site.start("n1", "n2", machine=Old(), hooks=Hooks(on_fenced=marks.append))
    with pytest.raises(raft.OutcomeUnknown, match=r"may have been applied.*the command tea"):
        add(replica, 1)
    with pytest.raises(raft.Fenced, match="the command tea") as caught:
        total(replica)
    assert (caught.value.args, marks) == ((), [replica.fenced])


def test_a_failed_replica_tells_its_callers_why(site):
    replica = site.start("n1")
    for kind in (raft.OutcomeUnknown, raft.ShuttingDown):
        with pytest.raises(kind, match="the machine broke"):
            replica.apply(b"boom")


@pytest.mark.parametrize(
    ("kind", "arguments", "words"),
    [
        (raft.NotLeader, ("n2",), "the leader, n2"),
        (raft.NotLeader, (None,), "no leader"),
        (raft.Expired, (), "nothing was applied"),
        (raft.Overloaded, (3, 2), "limit of 2"),
        (raft.TooLarge, (3, 2), "max_command_bytes is 2"),
        (raft.Transferring, ("n2",), "n2 is taking"),
    ],
)
def test_an_error_has_a_text_beside_its_arguments(kind, arguments, words):
    assert words in str(kind(*arguments))
    assert kind(*arguments).args == arguments


def test_a_transport_of_the_program_gets_each_address_as_it_was_given(tmp_path):
    def start():
        transport = MemoryNetwork().transport()
        members = {"n1": "rack:1"}
        replica = raft.Replica("n1", Adder(), members=members, storage=tmp_path, transport=transport)
        return replica, transport

    replica, transport = start()
    with replica:
        assert transport.endpoint("peer") == "rack:1"
        replica.wait_for_leader(30)
        members = change(replica, Verb.ADD_LEARNER, "n2", addresses={"n2": "rack:2"})
        assert members.addresses == {"n1": "rack:1", "n2": "rack:2"}
    raft.recover(tmp_path, {"n1": "rack:1", "n3": "rack:3"})
    with start()[0] as replica:
        replica.wait_for_leader(30)
        assert replica.members.addresses == {"n1": "rack:1", "n3": "rack:3"}


def test_a_recovery_takes_host_and_port_for_an_endpoint(site):
    assert add(site.start("n1"), 1) == 1
    site.close()
    raft.recover(site.path / "n1", {"n1": site.at["n1"].removeprefix("tcp://")})
    replica = site.start("n1")
    assert (add(replica, 1), replica.members.addresses) == (2, site.members("n1"))
