"""The runs that qualify a release, and the record of the newest result of each."""

import json
import re
from pathlib import Path

from tests.unit.project.tree import ROOT

RECORD = Path(__file__).with_name("record.json")
RULES = (ROOT / "tests/lab/campaigns/rules.mk").read_text(encoding="utf-8")
# Each campaign's entry in the list, which names its options as [OPTION=default].
ENTRIES = {name: text for text, name in re.findall(r"(?m)((?:^#.*\n)+)campaign-(\w+):", RULES)}
OPTIONS = {
    "slow": "MINUTES=30",
    "crowd": "SEED=334340",  # known to fail; new seeds could pass by luck, and hide the fault
    "endurance": "MINUTES=120",
    "disasters": "DISASTERS=15 STORIES=5",
    "forming": "SEEDS=10",
    "recipes": "SEEDS=30",
    "releases": "SEEDS=30",
}
# Programs that make does not install, and the runs that need them.
NEEDS = {
    "ip": "lab chaos chaos-cluster service slow crowd zeromq balancer forming endurance kubernetes chart "
    "engines guest",
    "micromamba": "s3 kubernetes move chart engines guest celery windows",
    "cc": "model servers",
    "spin": "model",
    "npm": "zeromq balancer windows workday",
    "haproxy": "balancer",
    "openssl": "endurance",
    "patroni": "patroni",
    "pg_ctlcluster": "patroni django",
    "go": "slow crowd move growth",
    "mmdebstrap": "engines guest",
    "qemu-system-x86_64": "guest",
    "ssh": "guest",
    "wine": "windows",
}


def commands(seed):
    """Returns the arguments of make for each run."""
    drawn = {"MINUTES": 10, "SEED": seed, "FIRST": seed}
    # The simulator fails unless each kind of fault has occurred, and a hundred seeds can miss a rare one.
    found = {"sim": ["sim", "SEEDS=300", f"FIRST={seed}"], "lab": ["lab", "MINUTES=10", f"SEED={seed}"]}
    for name, entry in ENTRIES.items():
        options = {option: value for option, value in drawn.items() if f"[{option}=" in entry}
        options.update(each.split("=") for each in OPTIONS.get(name, "").split())
        found[name] = [f"campaign-{name}", *(f"{option}={value}" for option, value in options.items())]
        if "[CLUSTER=1]" in entry:
            found[f"{name}-cluster"] = [*found[name], "CLUSTER=1"]
    return found


def recorded():
    return json.loads(RECORD.read_text(encoding="utf-8")) if RECORD.exists() else {}


def record(name, run):
    whole = RECORD.with_suffix(f".{name}")
    whole.write_text(json.dumps(recorded() | {name: run}, indent=1, sort_keys=True) + "\n", encoding="utf-8")
    whole.replace(RECORD)


def rows():
    runs = recorded()
    for name in commands(0):
        if (run := runs.get(name)) is None:
            yield f"`{name}`", "none", "not recorded", "", "", ""
        else:
            options, minutes = run["options"] and f"`{run['options']}`", f"{run['seconds'] / 60:.1f}"
            yield f"`{name}`", run["release"], run["result"], run["commit"], options, minutes
