"""Each kind of fault of the lab: how an operator sees it, and which alarm comes if it lasts.

What is seen comes from `monitor.py`, which looks at the metrics and at /api/cluster each second. So "within
five seconds" is within five looks, however slow the machine is.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import permutations
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

from kvstore.health.quantiles import quantile
from kvstore.http.monitor.rates import increase
from tests.lab.faults import Nemesis
from tests.lab.files import read_whole
from tests.lab.hosts import DISK_BYTES, Lab, warn_if_missing
from tests.lab.processes import Victims
from tests.lab.world import ASSENT, NODES, PYTHON, WITNESS, World, open_lab

CLIENT: Final = "c1"
HTTP_PORT: Final = 7301
LOOKS: Final = 5
SLOW_SECONDS: Final = 0.05
BEHIND_ENTRIES: Final = 100
LOST_SHARE: Final = 0.01  # of the packets that a node sends; the page emphasises more
LOAD = """
import sys
from kvstore.client import AssentError, Client
with Client(sys.argv[1], timeout_seconds=1) as client:
    while True:
        try:
            revision = client.put("/load", bytes(20_000)).revision
            if revision % 500 == 0:
                client.compact(revision)
        except AssentError:
            pass
"""

type Look = dict[str, Any]


# ---------------------------------------------------------------- how it shows


def measured(look: Look, node: str, series: str) -> Any:
    """None if the node does not answer, or does not know it."""
    return (look["metrics"][node] or {}).get(series)


def remembered(before: Look, now: Look) -> Look:
    """The newest look, with the last answers of the nodes that are silent in it."""
    answers = {node: now["metrics"][node] or before["metrics"][node] for node in NODES}
    return {**now, "metrics": answers}


def is_unheard(_: Look, now: Look, victim: str) -> bool:
    """It does not answer, or some node does not hear another one."""
    heard = [measured(now, node, "peer_reachable") or {} for node in NODES]
    return now["metrics"][victim] is None or any(0 in peers.values() for peers in heard)


def is_restarted(before: Look, now: Look, victim: str) -> bool:
    """Or does not answer yet."""
    was_started, is_started = (measured(look, victim, "process_start_time_seconds") for look in (before, now))
    return bool(was_started != is_started)


def lacks_space(_: Look, now: Look, victim: str) -> bool:
    free, wanted = (measured(now, victim, f"disk_{which}_bytes") for which in ("free", "wanted"))
    return free is not None and free < wanted


def median(before: Look, now: Look, node: str, series: str, label: str) -> float | None:
    """Of what a histogram has counted since the look before. None: it counted nothing."""
    times = [(measured(look, node, series) or {}).get(label, ()) for look in (before, now)]
    return quantile(increase(*times), 0.5)


def is_slow(before: Look, now: Look, _: str) -> bool:
    """Writes take long. Once another node leads, only its way to the slow one does."""
    times = [median(before, now, node, "client_request_seconds", "write") for node in NODES]
    times += [
        median(before, now, node, "peer_round_trip_seconds", peer) for node, peer in permutations(NODES, 2)
    ]
    return any(each is not None and each > SLOW_SECONDS for each in times)


def is_slow_or_behind(before: Look, now: Look, victim: str) -> bool:
    """A leader behind a narrow link may be replaced before it has answered a slow write. It then answers too
    late to be timed, and shows by its lag. With one write at a time, a sound peer lags by a few entries."""
    lags = [(measured(now, node, "peer_lag_entries") or {}).get(victim, 0) for node in NODES]
    return is_slow(before, now, victim) or max(lags) > BEHIND_ENTRIES


def is_idle(before: Look, now: Look, _: str) -> bool:
    """No node has answered a write."""
    return all(median(before, now, node, "client_request_seconds", "write") is None for node in NODES)


def loses_packets(before: Look, now: Look, _: str) -> bool:
    """Some node sends many again. One that was lost now and then would harm nobody."""
    for node in NODES:
        names = (f"tcp_{which}_segments_total" for which in ("sent", "resent"))
        counts = [(measured(before, node, name), measured(now, node, name)) for name in names]
        if not any(None in pair for pair in counts):
            sent, resent = increase(*zip(*counts))
            if resent > LOST_SHARE * (sent + resent):
                return True
    return False


def is_bad_news(_: Look, now: Look) -> bool:
    """The page has another headline than "All is well"."""
    return bool(now["cluster"]["level"] != "well")


def has_no_writes(_: Look, now: Look) -> bool:
    return not (now["cluster"]["rates"]["newest"] or {}).get("writes")


def has_slow_writes(before: Look, now: Look) -> bool:
    """Or none at all: the client may have given up before one was answered."""
    newest = now["cluster"]["rates"]["newest"] or {}
    return (newest.get("write_seconds") or 0.0) > SLOW_SECONDS or has_no_writes(before, now)


def has_slow_writes_or_cut_link(before: Look, now: Look) -> bool:
    """A leader whose heartbeats are stuck in a narrow link is replaced. Writes are fast again then, and the
    page names the link instead."""
    findings = now["cluster"]["findings"]
    return has_slow_writes(before, now) or any(each["name"] == "cut_link" for each in findings)


def has_lost_packets(_: Look, now: Look) -> bool:
    """Emphasised in the table of the nodes."""
    return any((node["lost_share"] or 0.0) > LOST_SHARE for node in now["cluster"]["nodes"])


def has_restart(before: Look, now: Look) -> bool:
    """Or the node does not answer yet."""
    news = [each for each in now["cluster"]["happenings"] if each["began_at"] > before["cluster"]["at"]]
    return is_bad_news(before, now) or any(each["kind"] == "restarted" for each in news)


class Sign(NamedTuple):
    """How a kind of fault shows, and what it is called if it lasts."""

    in_metrics: Callable[[Look, Look, str], bool]
    alarm: str = ""  # empty: it repairs itself or harms nobody, or there is nobody left to report it
    on_page: Callable[[Look, Look], bool] = is_bad_news


SIGNS: Final = {
    "kill": Sign(is_unheard, "member_silent"),
    "pause": Sign(is_unheard, "member_silent"),
    "kill all nodes": Sign(is_unheard),  # AssentNoLeader of Prometheus reports it
    "few open files": Sign(is_restarted, on_page=has_restart),
    "hardened /proc": Sign(is_restarted, on_page=has_restart),
    "kill client": Sign(is_idle, on_page=has_no_writes),
    "pause client": Sign(is_idle, on_page=has_no_writes),
    "full disk": Sign(lacks_space, "space_low"),
    "silent name server": Sign(is_unheard, "member_silent"),
    "refusing name server": Sign(is_unheard, "member_silent"),
    "lost name": Sign(is_unheard, "member_silent"),
    "isolated host": Sign(is_unheard, "member_silent"),
    "halves": Sign(is_unheard, "member_silent"),
    "cut one way": Sign(is_unheard, "member_silent"),
    "cut link": Sign(is_unheard, "member_silent"),
    "resets": Sign(is_unheard, "member_silent"),
    "slow network": Sign(is_slow, on_page=has_slow_writes),
    "slow host": Sign(is_slow, on_page=has_slow_writes),
    "lossy host": Sign(loses_packets, on_page=has_lost_packets),
    "narrow host": Sign(is_slow_or_behind, on_page=has_slow_writes_or_cut_link),
}
# Nodes look up names when they start.
NEED_A_START: Final = ("silent name server", "refusing name server", "lost name")


class Worst(Random):
    """Draws the longest delay and the greatest loss, or the narrowest link."""

    def __init__(self, kind: str) -> None:
        super().__init__(1)
        self._draws = 0.0 if kind == "narrow host" else 0.999

    def random(self) -> float:
        return self._draws


# ---------------------------------------------------------------- the cluster and its operator


class Scene(World):
    """Nodes under load, and a monitor that looks at them from a host without faults. Owned by the test."""

    look_seconds = 0.05

    def __init__(self, lab: Lab, directory: Path) -> None:
        super().__init__(
            lab, directory, has_keys=True, has_names=lab.is_isolated, program="tests.lab.hasty_node"
        )
        for node in self.nodes.by_name.values():
            node.start()
        # Where hosts share the machine's loopback interface, other programs may use this port of 127.0.0.1.
        http_at = f"{'127.0.0.1' if lab.is_isolated else lab.hosts[WITNESS].address}:{HTTP_PORT}"
        plan = self.plan("look", url=f"http://{http_at}", keys=str(directory / "root.key"))
        self.load = self.start(CLIENT, "load", sys.executable, "-c", LOAD, self.endpoints)
        self.start(WITNESS, "http", *ASSENT, "--endpoints", self.endpoints, "http", "--listen", http_at)
        self.start(WITNESS, "monitor", *PYTHON, "tests.lab.monitor", plan)
        self.victims = Victims(self.nodes, [self.load])
        self.nemesis = Nemesis(lab, self.victims, Random(1), servers=NODES, clients=[CLIENT])

    def look(self, after: int = 0) -> Look:
        """The first look with a greater number."""
        return self.wait("another look", lambda look: look["number"] > after)

    def wait(self, what: str, is_there: Callable[[Look], bool]) -> Look:
        file = self.directory / "look.json"

        def found() -> Look | None:
            look = read_whole(file)
            return look if look and look["cluster"] and is_there(look) else None

        return self.until(found, lambda: f"{what}: {read_whole(file)}", seconds=60)

    def wait_for_alarm(self, name: str, kind: str) -> None:
        self.wait(f"{name} of {kind}", lambda look: name in alarms_of(look))

    def leader(self, look: Look) -> str:
        return next(node for node in NODES if measured(look, node, "raft_is_leader"))

    @contextmanager
    def fault(self, kind: str, victim: str) -> Iterator[None]:
        undo = self.nemesis._kinds[kind](victim, Worst(kind))
        if kind in NEED_A_START:
            self.victims.kill(victim)
            self.victims.start(victim)
        yield
        undo()
        process = self.load if victim == CLIENT else self.nodes.by_name[victim]
        if process.exit_code() is not None:  # it has waited for its name in vain
            self.victims.kill(victim)
            self.victims.start(victim)


def is_well(look: Look) -> bool:
    return (
        look["cluster"]["level"] == "well"
        and not has_no_writes(look, look)
        and not any(metrics is None or metrics["alarm"] for metrics in look["metrics"].values())
        and any(measured(look, node, "raft_is_leader") for node in NODES)
    )


def alarms_of(look: Look) -> set[str]:
    return {name for metrics in look["metrics"].values() if metrics for name in metrics["alarm"]}


def test_each_fault_shows_within_seconds_and_one_that_lasts_raises_its_alarm(tmp_path: Path) -> None:
    with open_lab(tmp_path, CLIENT, isolated=None, disk_bytes=DISK_BYTES) as lab:
        warn_if_missing(lab.reason)
        scene = Scene(lab, tmp_path)
        kinds = scene.nemesis._kinds
        assert kinds.keys() == SIGNS.keys() or not lab.is_isolated
        for kind in kinds:
            before = look = scene.wait(f"a cluster that is well, before {kind}", is_well)
            victim, sign = CLIENT if "client" in kind else scene.leader(before), SIGNS[kind]
            with scene.fault(kind, victim):
                begun = scene.look().get("number", 0) + 1  # this one may have begun before the fault
                seen = False, False
                while not all(seen) and look["number"] < begun + LOOKS:
                    look = scene.look(look["number"])
                    in_metrics = sign.in_metrics(before, look, victim)
                    seen = seen[0] or in_metrics, seen[1] or sign.on_page(before, look)
                    before = remembered(before, look)
                assert all(seen), f"{kind} of {victim} shows (in the metrics, on the page): {seen}: {look}"
                if sign.alarm:
                    scene.wait_for_alarm(sign.alarm, kind)
        scene.wait("the end of all alarms", is_well)
