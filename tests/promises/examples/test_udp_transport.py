"""The example of a transport, and what the reference says about transports."""

import re
import socket
from contextlib import ExitStack, closing
from dataclasses import replace
from random import Random

import pytest

from actors import EndpointUnusable, Transport
from examples.udp_transport import RAFT, SETTINGS, Counter, UdpTransport, main, parse
from kvstore.testing.ports import free_ports
from raft import Replica
from tests.harness.waiting import wait_for
from tests.unit.project.tree import ROOT

WAIT_SECONDS = 300  # each lost command can wait 8 s for its repetition
SECTION = (ROOT / "docs/reference/raft.md").read_text().split("\n### A transport\n")[1].split("\n## ")[0]
FIRST_CELLS = " ".join(line.split("|")[1] for line in SECTION.splitlines() if line.startswith("|"))
MEMBERS = {"limits", *(name for name in vars(Transport) if not name.startswith("_"))}
NEEDED = MEMBERS.intersection(re.findall(r"`(\w+)", FIRST_CELLS))


class Unreliable:
    """Has only the members of the reference's table. It loses, repeats and reorders frames."""

    def __init__(self, seed):
        self.inner, self.rng = UdpTransport(), Random(seed)
        self.held, self.fates, self.most_bytes = [], set(), 0

    def __getattr__(self, name):
        if name not in NEEDED:
            raise AttributeError(name)
        return getattr(self.inner, name)

    def send_peer(self, node, header, frame, is_express):
        self.most_bytes = max(self.most_bytes, len(frame))
        fate, sent = (
            self.rng.choice(["lost", "twice", "late", *["once"] * 7]),
            (node, header, frame, is_express),
        )
        self.fates.add(fate)
        if fate == "late":
            self.held.append(sent)
        elif fate != "lost":
            for each in [sent, *reversed(self.held), *[sent] * (fate == "twice")]:
                self.inner.send_peer(*each)
            self.held.clear()
        return self.inner.reaches(node)


class Padded(Counter):
    """Its snapshot needs several frames."""

    restored = None

    def snapshot(self):
        return iter([b"%d" % self.total, b" " * 150_000])

    def restore(self, content):
        super().restore(content)
        self.restored = self.total


def test_the_reference_names_each_member():
    assert set(re.findall(r"`(\w+)", SECTION)) >= MEMBERS


def test_the_example_counts(capsys):
    main(free_ports(3))
    assert capsys.readouterr().out == "n1 counts 1\nn2 counts 2\nn3 counts 3\n"


def test_each_command_counts_once_on_a_bad_network_and_a_new_member_gets_a_snapshot(tmp_path):
    addresses = {f"n{number}": f"127.0.0.1:{port}" for number, port in enumerate(free_ports(4), 1)}
    founders = {name: addresses[name] for name in ("n1", "n2", "n3")}
    machines = {name: Padded() for name in addresses}
    transports = {name: Unreliable(name) for name in addresses}
    # An election would leave the outcome of add_voter() unknown, so a busy machine must cause none.
    settings = replace(SETTINGS, raft=replace(RAFT, trailing_entries=0), election_timeout_seconds=2)
    with ExitStack() as stack:

        def start(name, **options):
            options |= {"storage": tmp_path / name, "transport": transports[name], "settings": settings}
            return stack.enter_context(Replica(name, machines[name], forwards=True, **options))

        replicas = [start(name, members=founders) for name in founders]
        counts, applied = [], []
        for size, count in ((16_000, 2), (125, 256)):  # as many as the settings allow
            for replica in replicas * count:
                counts.append(len(counts) + 1)
                replica.propose(bytes(size), timeout_seconds=WAIT_SECONDS, on_applied=applied.append)
            wait_for(lambda: len(applied) == len(counts), seconds=WAIT_SECONDS)
        assert sorted(int(each.outcome()) for each in applied) == counts
        for replica in replicas:
            assert int(replica.read(b"", timeout_seconds=WAIT_SECONDS)) == len(counts)
            replica.wait_for(replica.take_snapshot())
        newcomer = start("n4", members=addresses, joins=True)
        leader = replicas[[*founders].index(replicas[0].wait_for_leader(timeout_seconds=WAIT_SECONDS))]
        assert "n4" in leader.add_voter("n4", addresses["n4"]).voters
        assert int(newcomer.apply(b"1", timeout_seconds=WAIT_SECONDS)) == len(counts) + 1
    assert machines["n4"].restored == len(counts)
    assert transports[leader.node_id].fates == {"lost", "twice", "late", "once"}
    assert max(each.most_bytes for each in transports.values()) <= UdpTransport.limits.peer_frame_bytes


def test_a_frame_arrives_unchanged_or_not_at_all():
    rng, endpoint = Random(1), f"127.0.0.1:{free_ports(1)[0]}"
    with closing(UdpTransport()) as transport, socket.socket(type=socket.SOCK_DGRAM) as relay:
        relay.bind(("127.0.0.1", 0))
        relay.settimeout(WAIT_SECONDS)
        transport.open_peer_port(endpoint)
        transport.connect_peer("relay", f"127.0.0.1:{relay.getsockname()[1]}")
        for _ in range(200):
            sent = rng.randbytes(rng.randrange(300)), rng.randbytes(rng.randrange(3000))
            transport.send_peer("relay", *sent, False)
            whole = relay.recv(65_536)
            at = rng.randrange(len(whole))
            for data in (whole[:at], whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :], whole):
                relay.sendto(data, parse(endpoint))
            assert wait_for(lambda: transport.receive_port("peer")) == [sent]


@pytest.mark.parametrize("endpoint", ["", "localhost:7501", "127.0.0.1", "127.0.0.1:65536"])
def test_a_bad_address_is_refused(endpoint):
    with pytest.raises(EndpointUnusable, match="such as"):
        parse(endpoint)
