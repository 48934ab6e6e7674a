"""`python -m tests.lab.campaigns.model`: spin searches all states of the models, and finds each planted
fault.

A search of the design passes only if it was exhaustive: spin has stored each state whole, and has met neither
its limit of depth nor that of memory.

The models are written from the design, and leave this out:

- An election is one step, and an acknowledgement arrives at once or never. There are no reads, pre-votes,
  timers, snapshots or damaged files.
- Each change of the members takes one or two entries. So a search holds only a few changes, and no new name
  joins in the model of membership.
- All nodes listen to all, so the models cannot show that a node fails to connect. They show that a stuck node
  asks for a rebuild, but not that the rebuild ends.
- The model of the bootstrap has no Raft and no rebuilds, and its archive always answers. A node that started
  before the archive named a successor serves on, in the model as in the product.
- The model of starts has no joint configurations, and no restore of several nodes by hand. Only `copied`
  copies a volume, and no cluster mixes releases.

A term must have one leader with all committed entries, and no second cluster may serve. Data is moved only
after it was replaced, and revisions never fall. Where a second cluster can arise, it must neither erase nor
stop the first. A node must stop if its leader contradicts it. These invariants allow for three limits of the
design:

- With `--cluster`, a node that has lost its disk and a founder that never got an entry can bootstrap
  a second cluster.
- If a disk is lost during the first election, a node can forget a committed no-op. No write is lost, but
  another node may stop as `contradicted`. The search `lost-no-op` prints the steps.
- If an old copy has elected a second leader in the same term, only the content of entries shows the
  contradiction. Nodes compare that while both logs still have the entries, and the model does not.

The search for a planted fault, such as `foreign-id`, prints the steps that break its invariant.
"""

import argparse
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

MEMORY_MIB = 5000
SECONDS = 3600  # for one program


class Search(NamedTuple):
    model: str
    bounds: str
    bug: str = ""
    breaks: int = 0  # the invariant that the bug must break; the others are not checked then


SMALL = "ENTRIES=4 TERMS=2 IDS=2 SHAKY=4"
FEW = "ENTRIES=4 TERMS=2 MOUNTS=1"
SEARCHES = {
    "rule-of-0.4": Search("membership", SMALL, "COUNT_BY_NAME", 1),
    "foreign-id": Search("membership", SMALL, "COUNT_BY_NAME", 2),
    "early-join": Search("membership", "ENTRIES=3 TERMS=2 IDS=3 SHAKY=4", "JOIN_EARLY", 4),
    "never-asks": Search("membership", SMALL, "COMPARE_INDEXES", 6),
    "sole-founder": Search("founding", "PLANS=2 MOUNTS=1", "SOLE_FOUNDER", 3),
    "no-promise": Search("founding", "PLANS=2 MOUNTS=2", "FORGET_PROMISE", 3),
    "late-volume": Search("founding", "PLANS=2 MOUNTS=4", "LOOK_ONCE", 4),
    "replaced-serves": Search("founding", "PLANS=2 MOUNTS=5", "IGNORE_LINE", 5),
    "any-archive": Search("founding", "PLANS=2 MOUNTS=5", "ARCHIVE_ANY", 5),
    "late-founder": Search("starts", f"START=LIST {FEW}", "COUNT_BY_NAME", 1),
    "empty-by-name": Search("starts", f"START=UPGRADED {FEW}", "COUNT_BY_NAME", 1),
    "adopted-voter": Search("starts", f"START=UPGRADED {FEW}", "ADOPT_VOTER", 1),
    "old-snapshot": Search("starts", "START=RECOVERED ENTRIES=5 TERMS=3 MOUNTS=1", "FORGET_JOINING", 3),
    "one-cluster": Search("starts", f"START=LIST {FEW}", "ONE_CLUSTER", 1),
    "equal-terms": Search("starts", f"START=LIST {FEW}", "KEEP_FOUNDING", 1),
    "bound-late": Search("starts", f"START=LIST {FEW}", "BIND_LATE", 4),
    "stray-founder": Search("starts", f"START=LIST {FEW}", "HEAR_FOUNDERS", 9),
    "stray-leader": Search("starts", f"START=LIST {FEW}", "STOP_ANY", 9),
    "twin-restarts": Search("starts", "START=GROWN ENTRIES=5 TERMS=2 MOUNTS=1", "FORGET_FENCE", 7),
    "keeps-quiet": Search("starts", f"START=COPIED {FEW}", "KEEP_QUIET", 8),
    "lost-no-op": Search("starts", "START=LIST ENTRIES=4 TERMS=3 MOUNTS=1", "MIND_NO_OPS", 1),
    "own-clock": Search("clocks", "VOTERS=3 RESTORES=2", "OWN_CLOCK", 5),
    "latest-clock": Search("clocks", "VOTERS=3 RESTORES=2", "LATEST_CLOCK", 5),
    "clocks": Search("clocks", "VOTERS=5 RESTORES=3"),
    "list": Search("starts", "START=LIST ENTRIES=4 TERMS=3 MOUNTS=1"),
    "list-twice": Search("starts", "START=LIST ENTRIES=3 TERMS=2 MOUNTS=2"),
    "grown": Search("starts", "START=GROWN ENTRIES=5 TERMS=3 MOUNTS=2"),
    "recovered": Search("starts", "START=RECOVERED ENTRIES=5 TERMS=3 MOUNTS=2"),
    "upgraded": Search("starts", "START=UPGRADED ENTRIES=4 TERMS=3 MOUNTS=2"),
    "copied": Search("starts", "START=COPIED ENTRIES=4 TERMS=3 MOUNTS=2"),
    "founding": Search("founding", "PLANS=3 MOUNTS=5"),
    "long-logs": Search("membership", "ENTRIES=5 TERMS=2 IDS=3 SHAKY=4"),
    "three-terms": Search("membership", "ENTRIES=4 TERMS=3 IDS=3 SHAKY=4"),
    "two-volumes": Search("membership", "ENTRIES=4 TERMS=2 IDS=2 SHAKY=5"),
}


def run(directory: Path, *words: str) -> str:
    done = subprocess.run(words, cwd=directory, capture_output=True, text=True, timeout=SECONDS, check=False)
    if done.returncode and "-t" not in words:  # the replay of a counterexample ends at its assertion
        raise SystemExit(f"{' '.join(words)} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def explore(search: Search, directory: Path) -> tuple[str, list[str]]:
    """Returns spin's report, and the steps of a counterexample if there is one."""
    model = Path(shutil.copy(Path(__file__).with_name(f"{search.model}.pml"), directory))
    bugs = {*re.findall(r"BUG_(\w+)", model.read_text())}
    settings = [f"BUG_{bug}={int(bug == search.bug)}" for bug in sorted(bugs)]
    settings += [*search.bounds.split(), f"SKIP={search.breaks and 1023 - (1 << search.breaks)}"]
    spin = ["spin", *(f"-D{setting}" for setting in settings)]
    run(directory, *spin, "-a", model.name)
    # To find the shortest counterexample takes long, so the largest searches do without.
    is_shortest = bool(search.bug) and search.model != "founding" and search.bug != "MIND_NO_OPS"
    options = ["-O0", "-DREACH"] if is_shortest else ["-O1"]
    run(directory, "cc", "-w", *options, "-DSAFETY", "-DNOREDUCE", f"-DMEMLIM={MEMORY_MIB}", "-opan", "pan.c")
    report = run(directory, "./pan", "-n", "-w24", *(["-i", "-m60"] if is_shortest else ["-m1000000"]))
    if not any(directory.glob("*.trail")):
        return report, []
    lines = re.sub(r"(?s)(BROKEN[^\n]*).*", r"\1", run(directory, *spin, "-t", "-T", model.name)).splitlines()
    return report, [line for line in lines if re.match(r"n\d|entry|cluster|the |BROKEN", line)]


def passes(name: str, search: Search) -> bool:
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="assent-model-") as directory:
        report, story = explore(search, Path(directory))
    if search.bug:
        is_right = any(line.startswith(f"BROKEN {search.breaks}:") for line in story)
        verdict = f"BUG_{search.bug} {'breaks' if is_right else 'FAILED to break'} invariant {search.breaks}"
    else:
        is_cut = re.search("too small|not completed|out of memory|MEMLIM", report, re.IGNORECASE)
        is_right = "errors: 0" in report and not is_cut
        verdict = "the search was exhaustive, and all invariants hold" if is_right else "FAILED"
    states = re.findall(r"(\S+) states, stored", report)
    print(f"{name} ({search.bounds}): {verdict}; {''.join(states)} states, {time.monotonic() - began:.0f} s")
    print(*(f"    {line}" for line in story), *([] if is_right else [report]), sep="\n", flush=True)
    return is_right


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.lab.campaigns.model", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="SEARCH", help=f"default: all of {', '.join(SEARCHES)}")
    parser.add_argument("--bounds", default="", help="other bounds, such as 'PLANS=3 MOUNTS=8'")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.names if name not in SEARCHES]:
        parser.error(f"there is no search {unknown[0]}; choose from {', '.join(SEARCHES)}")
    if not (shutil.which("spin") and shutil.which("cc")):
        parser.error("this needs spin and a C compiler: apt-get install spin gcc")
    chosen = {name: SEARCHES[name] for name in arguments.names or SEARCHES}
    results = [passes(name, it._replace(bounds=arguments.bounds or it.bounds)) for name, it in chosen.items()]
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
