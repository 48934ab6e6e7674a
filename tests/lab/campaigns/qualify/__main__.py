"""`make qualify` runs the simulator, the lab and the campaigns that have not passed on this release yet."""

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress
from random import randrange

from kvstore.version import VERSION
from tests.lab.campaigns.qualify import runs
from tests.unit.project.tree import ROOT

RELEASE = VERSION.partition(".dev")[0].removesuffix(".0")
MAX_SECONDS = 5 * 3600
CLEAN_UP_SECONDS = 120


def commit():
    """A plus says that files differ from the commit, apart from the results."""
    status = ["git", "status", "--porcelain", "--", f":!*/{runs.RECORD.name}", ":!*/qualify/README.md"]
    head = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], cwd=ROOT, text=True)
    return head.strip() + "+" * bool(subprocess.check_output(status, cwd=ROOT))


def play(arguments, log):
    # An inherited option would change the run, and not be recorded.
    unwanted = {"MAKEFLAGS", *re.findall(r"\[([A-Z]+)=", runs.RULES)}
    environment = {name: value for name, value in os.environ.items() if name not in unwanted}
    with log.open("w") as output:
        streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
        make = subprocess.Popen(["make", *arguments], cwd=ROOT, env=environment, process_group=0, **streams)
    try:
        return "failed" if make.wait(MAX_SECONDS) else "passed"
    except subprocess.TimeoutExpired:
        return "failed"
    finally:
        for each in signal.SIGINT, signal.SIGKILL:
            with suppress(ProcessLookupError, subprocess.TimeoutExpired):
                os.killpg(make.pid, each)
                make.wait(CLEAN_UP_SECONDS)


def qualify(name, arguments):
    log = ROOT / "build/qualify" / f"{name}.log"
    log.parent.mkdir(parents=True, exist_ok=True)
    print(f"make {' '.join(arguments)} > {log.relative_to(ROOT)}", flush=True)
    run, began = (
        {"release": RELEASE, "commit": commit(), "options": " ".join(arguments[1:])},
        time.monotonic(),
    )
    missing = [each for each, names in runs.NEEDS.items() if name in names.split() and not shutil.which(each)]
    run["result"] = f"lacked {', '.join(missing)}" if missing else play(arguments, log)
    run["seconds"] = round(time.monotonic() - began)
    runs.record(name, run)
    print(f"  {name} {run['result']} after {run['seconds']} s", flush=True)
    return run["result"] == "passed"


def due(names):
    """Those that were tried come last, so that a long one which fails again holds up no other."""
    results = {name: run["result"] for name, run in runs.recorded().items() if run["release"] == RELEASE}
    return sorted((name for name in names if results.get(name) != "passed"), key=lambda name: name in results)


def main(arguments):
    commands = runs.commands(seed=randrange(1000, 10**6))
    parser = argparse.ArgumentParser(prog="python -m tests.lab.campaigns.qualify", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="only these, even if they have passed")
    names = parser.parse_args(arguments).names
    if unknown := set(names) - set(commands):
        parser.error(f"there is no run {min(unknown)}, only {', '.join(commands)}")
    try:
        passed = [qualify(name, commands[name]) for name in names or due(commands)]
    except KeyboardInterrupt:
        print("Stopped. `make qualify` goes on with the runs that have not passed.")
        return 130
    print(f"Still to pass on {RELEASE}: {', '.join(due(commands)) or 'none'}. Now run `make tables`.")
    return int(not all(passed))


if __name__ == "__main__":
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, signal.default_int_handler)
    sys.exit(main(sys.argv[1:]))
