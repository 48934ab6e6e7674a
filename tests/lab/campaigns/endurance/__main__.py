"""`python -m tests.lab.campaigns.endurance --minutes 60 --seed 7`: all features at once, while the runbooks
are played.

Prints what it does and sees. If anything was wrong, the exit code is 1 and the logs stay.

`--minutes 6` plays each runbook once, and `--only node_down` plays one.
"""

import argparse
import os
import shutil
import sys
import time
from contextlib import chdir
from functools import partial
from pathlib import Path
from random import Random

from tests.harness.waiting import WaitedInVain
from tests.lab.campaigns.endurance.campaign import WELL, Campaign
from tests.lab.campaigns.endurance.deployment import DISK_BYTES, HOSTS
from tests.lab.campaigns.endurance.program import MINUTES
from tests.lab.campaigns.endurance.runbooks import RUNBOOKS, Runbook, in_random_order
from tests.lab.campaigns.endurance.times import Times
from tests.lab.command import Command
from tests.lab.world import open_lab

MIN_MINUTES = 3


def play(campaign: Campaign, runbooks: list[Runbook], seed: int) -> None:
    times, random = campaign.times, Random(seed)
    # The last stretch is calm, and lasts until each idle client has woken once more.
    calm_at = time.monotonic() + times.minutes * 60 - times.sleep_seconds
    campaign.begin()
    campaign.say(f"all is well: {campaign.state()}")
    for runbook in in_random_order(runbooks, random, lambda: (calm_at - time.monotonic()) / 60 / times.scale):
        campaign.hold(times.seconds(1), WELL)
        campaign.say(runbook.name.replace("_", " "))
        runbook.play(campaign, random)
        campaign.see_all_well()
        campaign.see_archive_restore()
        campaign.say(f"all is well: {campaign.state()}")
    campaign.say("calm, until each idle client has woken")
    before = campaign.calls.succeeded.copy()
    campaign.hold(max(calm_at - time.monotonic(), 0) + times.sleep_seconds, WELL)
    campaign.see_idle_clients_woken(before)
    campaign.see_all_well()
    campaign.see_archive_restore()


def endure(options: argparse.Namespace, seed: int, directory: Path) -> list[str]:
    times, begun_at = Times(options.minutes), time.monotonic()

    def say(text: str) -> None:
        print(f"{(time.monotonic() - begun_at) / 60:5.1f} min  {text}", flush=True)

    (directory / "tmp").mkdir()
    os.environ.update({"TMPDIR": str(directory / "tmp"), MINUTES: str(times.minutes)})  # for all processes
    with chdir(directory), open_lab(directory, *HOSTS, disk_bytes=DISK_BYTES) as lab:
        campaign = Campaign(lab, directory, times, say, is_planted=options.plant)
        try:
            play(campaign, [each for each in RUNBOOKS if each.name in options.only], seed)
        except WaitedInVain as error:
            campaign.complain([str(error)])
        except KeyboardInterrupt:
            campaign.complain(["the campaign was interrupted"])
        campaign.complain([*campaign.growth.complaints(), *campaign.nodes.complaints()])
    say(campaign.state())
    print("", *campaign.growth.table(), "", sep="\n")
    lost_seconds, excused = campaign.clock.lost_seconds, campaign.calls.excused
    print(f"The machine stood still for {lost_seconds:.0f} s, which excused {excused} failed calls.")
    return campaign.complaints


def main() -> int:
    command = Command("tests.lab.campaigns.endurance", __doc__, minutes=60)
    command.add_argument("--plant", action="store_true", help="give idle clients the fault of release 0.3")
    names = [each.name for each in RUNBOOKS]
    command.add_argument("--only", nargs="+", choices=names, default=names, help="play only these runbooks")
    options = command.parse_args()
    if not options.minutes >= MIN_MINUTES:
        command.error(f"--minutes must be at least {MIN_MINUTES}")
    if not shutil.which("openssl"):
        command.error("the certificates need the program openssl: install it")
    return command.play(partial(endure, options), options.seed)


if __name__ == "__main__":
    sys.exit(main())
