"""The runbooks of the manual, as an operator plays them, and what `doctor` has to say meanwhile.

Each begins with a cluster that is well, and ends when the operator has done all that the manual asks for.
"""

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from tests.lab.campaigns.endurance.campaign import WELL, Campaign
from tests.lab.campaigns.endurance.deployment import KEY_FILES, issue_certificate
from tests.lab.campaigns.endurance.judges import Truth
from tests.lab.campaigns.endurance.outsiders import HTTP_PORT, USER
from tests.lab.processes import ETCD_PORT
from tests.lab.world import NODES


def _logged(campaign: Campaign, node: str, event: str) -> int:
    return campaign.nodes.by_name[node].log.read_text(errors="replace").count(event)


def key_rotation(campaign: Campaign, random: Random) -> None:
    def changes(name: str) -> int:
        return _logged(campaign, name, "keys_changed")

    # `doctor` has to warn of a rotation until its last step.
    for truth in (Truth(wrong=("keys",)), Truth(wrong=("keys",)), WELL):
        before = {name: changes(name) for name in NODES}
        campaign.assent("keys", "rotate", *KEY_FILES)
        campaign.wait(
            lambda before=before: [
                f"{name} has its old keys" for name in NODES if changes(name) == before[name]
            ]
        )
        campaign.see_doctor_say(truth)
        campaign.hold(campaign.times.seconds(0.5), truth)


def node_down(campaign: Campaign, random: Random) -> None:
    name = random.choice(NODES)
    campaign.say(f"  {name} is killed, and {campaign.leader()} was the leader")
    until = campaign.clock.now + campaign.times.seconds(10)
    campaign.nodes.by_name[name].kill()
    truth = Truth(wrong=("endpoints", "quorum", "alarm"))
    campaign.see_doctor_say(truth)
    campaign.hold(until - campaign.clock.now, truth)
    campaign.nodes.by_name[name].start()


def rolling_restart(campaign: Campaign, random: Random) -> None:
    for name in random.sample(NODES, len(NODES)):
        node = campaign.nodes.by_name[name]
        if code := campaign.terminate(node):
            campaign.complain([f"{name} ended with {code} after SIGTERM"])
        node.start()
        campaign.see_doctor_say(WELL)


def lost_disk(campaign: Campaign, random: Random) -> None:
    """The cluster rebuilds a node by itself, but only once in a day."""
    name = random.choice(NODES)

    def rebuilds() -> int:
        return sum(_logged(campaign, node, "rebuild_done") for node in NODES)

    before, is_first = rebuilds(), not campaign.lost_disks[name]
    campaign.say(
        f"  {name} loses its data, " + ("and nobody helps" if is_first else "not for the first time")
    )
    campaign.lose_disk(name)
    campaign.lost_disks[name] += 1
    campaign.nodes.by_name[name].start()
    if is_first:
        campaign.until(lambda: rebuilds() > before, f"the leader to rebuild {name}")
        return
    truth = Truth(wrong=("members", "quorum"), doubtful=("alarm", "lag", "endpoints"))
    campaign.see_doctor_say(truth)
    campaign.hold(campaign.times.seconds(1.5), truth)
    campaign.assent("member", "replace", name)


def wrong_clock(campaign: Campaign, random: Random) -> None:
    name, seconds = campaign.leader(), random.choice((-86_400, -3600, 3600, 86_400))
    campaign.say(f"  the clock of the leader {name} steps by {seconds:+} s")
    campaign.set_clock(name, seconds)
    truth = Truth(wrong=("clocks",), doubtful=("alarm",))
    campaign.see_doctor_say(truth)
    campaign.hold(campaign.times.seconds(3), truth)
    campaign.set_clock(name, 0)


def full_archive_disk(campaign: Campaign, random: Random) -> None:
    """The disk stays full until the archiver has given up, and its supervisor has started it again."""
    host, times = campaign.lab.hosts["backup"], campaign.times
    archive, links = host.outside(campaign.archive), host.outside(host.directory / "links")
    links.mkdir()

    def fill() -> None:
        # As with a snapshot of the file system, no room is won by deleting a file.
        for path in archive.rglob("*"):
            with suppress(FileNotFoundError, FileExistsError):
                if path.is_file():
                    os.link(path, links / str(path.stat().st_ino))
        host.fill_disk()

    ends, truth = campaign.counts["ends of the archiver"], Truth(wrong=("archive",), doubtful=("alarm",))
    campaign.is_archive_full = True
    for _ in range(3):  # a file may have been on its way
        fill()
        campaign.pass_time(1)
    campaign.see_doctor_say(truth)

    def lacking() -> str:
        campaign.hold(times.seconds(0.25, least=3), truth)
        return "the archiver has not given up" * (campaign.counts["ends of the archiver"] == ends)

    campaign.wait(lacking, seconds=campaign.patience_seconds + times.seconds(10))
    campaign.hold(times.seconds(0.5, least=8), truth)
    host.free_disk()
    shutil.rmtree(links)
    campaign.see_doctor_say(WELL)
    campaign.is_archive_full = False


def renewed_certificate(campaign: Campaign, random: Random) -> None:
    def lacking() -> list[str]:
        old = []
        for name in NODES:
            for port in (ETCD_PORT, HTTP_PORT):
                place = f"{campaign.lab.hosts[name].address}:{port}"
                own = ["-cert", f"{USER}.pem", "-key", f"{USER}-key.pem"]
                shown = campaign.run("desk", "openssl", "s_client", "-connect", place, *own).output
                if Path(f"{name}.pem").read_text() not in shown:
                    old.append(f"{place} does not show the new certificate")
        return old

    for name in NODES:
        issue_certificate(name, campaign.lab.hosts[name].address)
    campaign.wait(lacking, pause_seconds=2)


class Runbook(NamedTuple):
    play: Callable[[Campaign, Random], None]
    minutes: float  # that it takes in a campaign of an hour, roughly

    @property
    def name(self) -> str:
        return self.play.__name__


RUNBOOKS: Final = (
    Runbook(key_rotation, 2),
    Runbook(node_down, 10),
    Runbook(rolling_restart, 1),
    Runbook(lost_disk, 2),
    Runbook(wrong_clock, 4),
    Runbook(full_archive_disk, 11),
    Runbook(renewed_certificate, 1),
)


def in_random_order(
    runbooks: list[Runbook], random: Random, minutes_left: Callable[[], float]
) -> Iterator[Runbook]:
    """Yields each runbook once, however long that takes, and then further ones for as long as any fits."""
    yield from random.sample(runbooks, len(runbooks))
    while any(each.minutes <= minutes_left() for each in runbooks):
        yield from (each for each in random.sample(runbooks, len(runbooks)) if each.minutes <= minutes_left())
