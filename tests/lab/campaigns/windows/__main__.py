"""Installs the built wheel into Windows' CPython under Wine, and tests it there against nodes on Linux.

    python -m tests.lab.campaigns.windows --cache .venv/windows --parts units jobs

The part `units` is pytest on Windows, in a copy of the tests that has no source beside it. The part `jobs` is
pytest on Linux, which starts nodes and programs of Windows. A batch fails if it skips a test, or runs none.
"""

import argparse
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from xml.etree import ElementTree

from tests.lab.campaigns.windows.rig import PIP, Rig, bridge_zeromq_js, fetch, on_windows, run
from tests.system.node import package
from tests.unit.project.tree import PACKAGES, ROOT

PARTS = "units", "jobs"
WORKERS, BATCHES, BATCH_SECONDS = 4, 8, 1800
# Of the recipes' tests, those in which the system matters: files, time zones, and a program's end.
UNITS = (
    "tests/unit/kvstore/client/**/test_*.py",
    "tests/system/programs/test_programs.py",
    "tests/unit/kvstore/recipes/test_cache_file.py",
    "tests/unit/kvstore/recipes/schedules/test_timetable.py",
    "tests/system/kvstore/recipes/schedules/test_schedule_exit.py",
)


def copy(folder: Path, *names: str) -> Path:
    folder.mkdir()
    for name in names:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(ROOT / name, folder)
    return folder


def build_wheel(scratch: Path) -> Path:
    """Builds in a copy, because setuptools would add what an earlier build has left in the tree."""
    source = copy(
        scratch / "source", *PACKAGES, "setup.cfg", "setup.py", "pyproject.toml", "README.md", "LICENSE"
    )
    run(sys.executable, *PIP, "wheel", "--no-deps", "--wheel-dir", scratch, source)
    [wheel] = scratch.glob("*.whl")
    return wheel


def install_for_node(rig: Rig, scratch: Path) -> None:
    """Linux' npm will do, because the package zeromq has the binaries of all systems."""
    if not rig.node.exists():
        fetch(rig.node.parent, "nodejs=26")
    shutil.rmtree(rig.project, ignore_errors=True)
    package.install(rig.project, package.pack(package.build(scratch / "package"), scratch / "packed"))
    bridge_zeromq_js(rig.project)


def batches(rig: Rig, part: str) -> list[list[str]]:
    """Returns the arguments of each run of pytest."""
    if part == "jobs":
        options = "-p", "tests.lab.campaigns.windows.fixtures", f"--rig={rig.folder}"
        names = "clients", "command", "refusals"
        return [[*options, f"tests/lab/campaigns/windows/jobs_{name}.py"] for name in names]
    files = [path.relative_to(ROOT).as_posix() for pattern in UNITS for path in sorted(ROOT.glob(pattern))]
    return [["-m", "not posix and not linux", *files[first::BATCHES]] for first in range(BATCHES)]


def play(rig: Rig, part: str, arguments: list[str], scratch: Path) -> Counter[str]:
    """Runs one batch, and returns its counts. The output appears only if it fails."""
    own, began = Path(tempfile.mkdtemp(dir=scratch)), time.monotonic()
    limit = "timeout", "--foreground", str(BATCH_SECONDS)
    pipes = {"input": b"", "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    name = on_windows if part == "units" else str
    words = "-m", "pytest", "-p", "no:cacheprovider", "--tb=short", "--durations=3", *arguments
    words += f"--junitxml={name(own / 'report.xml')}", f"--basetemp={name(own / 'files')}"
    if part == "units":
        with rig.booted() as variables:
            words = *limit, "wine", rig.python, *words
            ended = subprocess.run(words, cwd=scratch / "units", env=variables, **pipes)
    else:
        ended = subprocess.run([*limit, sys.executable, *words], cwd=ROOT, **pipes)
    counts = Counter()
    if (own / "report.xml").exists():
        suite = ElementTree.parse(own / "report.xml").find("testsuite")
        counts.update({each: int(suite.get(each)) for each in ("tests", "failures", "errors", "skipped")})
    if ended.returncode or counts["skipped"] or not counts["tests"]:
        counts["failed batches"] = 1
        print(ended.stdout.decode(errors="replace"))
    print(f"A batch of {part}: {shown(counts)}, {time.monotonic() - began:.0f} s", flush=True)
    return counts


def shown(counts: Counter[str]) -> str:
    return ", ".join(f"{count} {name}" for name, count in counts.items() if count)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--cache", type=Path, required=True, help="the folder of the rig")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    options = parser.parse_args()
    if missing := [name for name in ("wine", "wineserver", "micromamba", "npm") if not shutil.which(name)]:
        sys.exit(f"Install {' and '.join(missing)} first. Debian has Wine in the packages wine and wine64.")
    rig = Rig(options.cache)
    with tempfile.TemporaryDirectory(prefix="assent-windows-") as name, ThreadPoolExecutor(WORKERS) as pool:
        scratch = Path(name)
        copy(scratch / "units", "tests", "docs", "pyproject.toml")
        steps = pool.submit(rig.make_drive), pool.submit(install_for_node, rig, scratch)
        wheel = build_wheel(scratch)
        for step in steps:
            step.result()
        print(f"Installing {wheel.name}", flush=True)
        rig.install(wheel)
        runs = {
            part: [pool.submit(play, rig, part, each, scratch) for each in batches(rig, part)]
            for part in options.parts
        }
    totals = {name: sum((each.result() for each in played), Counter()) for name, played in runs.items()}
    for name, counts in totals.items():
        print("FAILED" if counts["failed batches"] else "passed", f"{name}: {shown(counts)}")
    return int(any(counts["failed batches"] for counts in totals.values()))


if __name__ == "__main__":
    sys.exit(main())
