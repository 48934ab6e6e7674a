"""Faults of a lab that is made up: what is done to it, without processes or networks."""

from random import Random
from types import SimpleNamespace

import pytest

from tests.lab.faults import GREEDY, PROXY, Nemesis, both
from tests.lab.switch import USUAL, Settings

SERVERS, CLIENTS = ["n1", "n2", "n3"], ["c1", "c2"]


class MadeUpHost:
    """A host with a node that runs."""

    def __init__(self):
        self.open_files = None
        self.has_hardened_proc = self.is_full = self.is_paused = False
        self.limits = (None, False)  # what the node found when it started
        self.runs = True
        self.address, self.address6 = self.known = ("10.77.0.1", "fd77::1")

    def fill_disk(self):
        self.is_full = True

    def free_disk(self):
        self.is_full = False


class MadeUpLab:
    """A lab, and its nodes, as the nemesis knows them."""

    def __init__(self, *, is_isolated=True):
        self.is_isolated = is_isolated
        self.hosts = {name: MadeUpHost() for name in (*SERVERS, *CLIENTS, *map(PROXY.format, SERVERS))}
        self.hosts[GREEDY] = MadeUpHost()
        self.hosts[GREEDY].runs = False
        self.links = {}
        self.names = "speaks"
        self.switch = SimpleNamespace(change=self._change)
        self.name_server = SimpleNamespace(
            **{mood: lambda mood=mood: setattr(self, "names", mood) for mood in ("fall_silent", "refuse")},
            tell=self._tell,
            speak=lambda: setattr(self, "names", "speaks"),
        )

    def _change(self, source, target, settings):
        self.links[source, target] = settings

    def _tell(self, name, *addresses):
        self.hosts[name].known = addresses

    def state(self):
        changed = {link: each for link, each in self.links.items() if each != USUAL}
        return self.names, changed, {name: vars(host) for name, host in self.hosts.items()}

    def kill(self, name):
        assert self.hosts[name].runs and not self.hosts[name].is_paused
        self.hosts[name].runs = False

    def start(self, name):
        host = self.hosts[name]
        assert not host.runs
        host.runs, host.limits = True, (host.open_files, host.has_hardened_proc)

    def pause(self, name):
        assert self.hosts[name].runs
        self.hosts[name].is_paused = True

    def resume(self, name):
        assert self.hosts[name].runs
        self.hosts[name].is_paused = False

    def leader(self):
        return "n2" if self.hosts["n2"].runs else None


def suffer(lab, seed, seconds=600.0, rounds=10, spared=()):
    """The faults of some rounds, after each of which everything has to be as before."""
    clock = SimpleNamespace(now=0.0)
    nemesis = Nemesis(
        lab,
        lab,
        Random(seed),
        servers=SERVERS,
        clients=CLIENTS,
        has_proxies=True,
        has_greedy_client=True,
        now=lambda: clock.now,
    )
    nemesis.spared = list(spared)
    at_once = 0
    for number in range(1, rounds + 1):
        while clock.now < seconds * number / rounds:
            nemesis.step()
            at_once = max(at_once, len(nemesis._under_way))
            clock.now += 0.05
        nemesis.heal()
        assert lab.state() == MadeUpLab().state()
    assert at_once == 3
    return nemesis.records


@pytest.mark.parametrize("seed", range(5))
def test_everything_is_as_before_when_all_faults_are_healed(seed):
    records = suffer(MadeUpLab(), seed)
    assert records == suffer(MadeUpLab(), seed), "the same seed brought other faults"
    assert len({fault.kind for fault in records}) == 24
    assert all(fault.begun <= fault.ended for fault in records)


def test_without_isolation_only_processes_suffer():
    assert {fault.kind for fault in suffer(MadeUpLab(is_isolated=False), 1)} == {
        "kill",
        "pause",
        "kill all nodes",
        "kill client",
        "pause client",
        "few open files",
        "kill proxy",
        "pause proxy",
        "greedy client",
    }


def test_processes_of_a_host_that_is_spared_live_on():
    records = suffer(MadeUpLab(), 1, spared=["n2", "c1"])
    of_processes = {"kill", "pause", "few open files", "hardened /proc", "kill client", "pause client"}
    of_processes |= {"kill proxy", "pause proxy"}
    assert {fault.host for fault in records if fault.kind in of_processes} == {"n1", "n3", "c2"}
    assert "kill all nodes" not in {fault.kind for fault in records}
    assert any(fault.host == "n2" for fault in records), "its network is not spared"


def test_clients_still_reach_a_host_that_is_cut_from_the_nodes():
    lab = MadeUpLab()
    Nemesis(lab, lab, Random(1), servers=SERVERS, clients=CLIENTS).cut_from_nodes("n1")
    assert set(lab.links) == {("n1", "n2"), ("n2", "n1"), ("n1", "n3"), ("n3", "n1")}


def test_two_faults_of_a_link_add_up():
    slow, lossy = Settings(delay_seconds=0.1, bytes_per_second=1e6), Settings(loss=0.5, bytes_per_second=1e5)
    assert both(slow, lossy) == Settings(loss=0.5, delay_seconds=0.1, bytes_per_second=1e5)
    assert both(both(lossy, Settings(loss=1.0)), slow).loss == 1.0
    assert both(USUAL, Settings(resets=True)) == Settings(resets=True)
