"""`python -m tests.lab.campaigns.endurance --minutes 60 --seed 7`: all features at once, while the runbooks
are played.

Prints what it does and sees. If anything was wrong, the exit code is 1 and the logs stay.

`--minutes 6` plays each runbook once, and `--only node_down` plays one.
"""

import argparse
import os
import shutil
import sys
import tempfile
import time
from contextlib import chdir
from pathlib import Path
from random import Random, SystemRandom

from tests.lab.campaigns.endurance.campaign import WELL, Campaign
from tests.lab.campaigns.endurance.deployment import DISK_BYTES, HOSTS, Deployment
from tests.lab.campaigns.endurance.program import MINUTES
from tests.lab.campaigns.endurance.runbooks import RUNBOOKS, Runbook, in_random_order
from tests.lab.campaigns.endurance.times import Times
from tests.lab.hosts import ROOT, Lab
from tests.lab.run import NotRecovered

MIN_MINUTES = 3


def play(campaign: Campaign, runbooks: list[Runbook], seed: int) -> None:
    times, random = campaign.times, Random(seed)
    # The last stretch is calm, and lasts until each idle client has woken once more.
    calm_at = time.monotonic() + times.minutes * 60 - times.sleep_seconds
    campaign.set_up()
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


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.lab.campaigns.endurance", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("--minutes", type=float, default=60.0, help="how long; by default %(default)g")
    parser.add_argument(
        "--seed", type=int, default=SystemRandom().randrange(1_000_000), help="of the runbooks"
    )
    parser.add_argument("--plant", action="store_true", help="give idle clients the fault of release 0.3")
    names = [each.name for each in RUNBOOKS]
    parser.add_argument("--only", nargs="+", choices=names, default=names, help="play only these runbooks")
    options = parser.parse_args()
    if not options.minutes >= MIN_MINUTES:
        parser.error(f"--minutes must be at least {MIN_MINUTES}")
    if not shutil.which("openssl"):
        parser.error("the certificates need the program openssl: install it")
    return options


def _set_environment(directory: Path, times: Times) -> None:
    """All processes inherit it. A setting of the user's own cluster must not reach them."""
    for name in [name for name in os.environ if name.startswith("ASSENT_")]:
        del os.environ[name]
    (directory / "tmp").mkdir()
    os.environ.update(
        {"PYTHONPATH": str(ROOT), "TMPDIR": str(directory / "tmp"), MINUTES: str(times.minutes)}
    )


def main() -> int:
    options, begun_at = _options(), time.monotonic()
    times, directory = Times(options.minutes), Path(tempfile.mkdtemp(prefix="assent-endurance-"))

    def say(text: str) -> None:
        print(f"{(time.monotonic() - begun_at) / 60:5.1f} min  {text}", flush=True)

    print(f"seed {options.seed}, {times.minutes:g} minutes, logs in {directory}", flush=True)
    _set_environment(directory, times)
    with chdir(directory), Lab(directory / "hosts", HOSTS, disk_bytes=DISK_BYTES) as lab:
        if not lab.is_isolated:
            print(f"The campaign cannot run: {lab.reason}")
            return 2
        campaign = Campaign(Deployment(lab, times, is_planted=options.plant), times, say)
        try:
            play(campaign, [each for each in RUNBOOKS if each.name in options.only], options.seed)
        except NotRecovered as error:
            campaign.complain([str(error)])
        except KeyboardInterrupt:
            campaign.complain(["the campaign was interrupted"])
        campaign.complain(campaign.growth.complaints())
    say(campaign.state())
    print("", *campaign.growth.table(), "", sep="\n")
    calls = campaign.calls
    print(
        f"The machine stood still for {calls.lost_seconds:.0f} s, which excused {calls.excused} failed calls."
    )
    if not campaign.complaints:
        shutil.rmtree(directory)
        print("No violation.")
        return 0
    print(*campaign.complaints, sep="\n")
    print(f"\n{len(campaign.complaints)} complaints. The logs are in {directory}")
    planted = " PLANT=1" * options.plant
    command = f"make campaign NAME=endurance MINUTES={times.minutes:g} SEED={options.seed}{planted}"
    print(f"To repeat it: {command}")
    return 1


if __name__ == "__main__":
    sys.exit(main())
