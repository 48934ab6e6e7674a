"""The plugin that records the seconds of each file of tests, and divides a whole run by them.

`--files=waiting` runs the files that mostly wait, which can have many workers. `--files=busy` runs the rest,
new ones included. So the two together run each file once, however stale the record is. Both give whole files
to the workers, the longest first, so that no core idles while the last one ends. A new file may be long.
"""

from __future__ import annotations

from collections import Counter
from math import inf
from pathlib import Path

import pytest

SECONDS = "tests/seconds.txt"  # lines of "ELAPSED PROCESSOR FILE", the longest first
WAITING_SHARE = 0.15  # of a core. Beside other workers, even a file that never waits gets only a half
WAITING_SECONDS = 3.0  # a shorter file's share says little

Record = dict[str, tuple[float, float]]


def read(root: Path) -> Record:
    lines = (root / SECONDS).read_text().splitlines() if (root / SECONDS).exists() else []
    return {name: (float(elapsed), float(used)) for elapsed, used, name in map(str.split, lines)}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--files", choices=("busy", "waiting"), help=f"only these files, as {SECONDS} tells")
    parser.addoption("--record-seconds", action="store_true", help=f"with --files: renew {SECONDS}")


@pytest.hookimpl(tryfirst=True)  # before xdist chooses its scheduler
def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("files"):
        config.pluginmanager.register(Division(config))
        if config.getoption("dist", "no") != "no":
            config.option.dist, config.option.loadscopereorder = "loadfile", False
        if config.getoption("record_seconds") and not hasattr(config, "workerinput"):
            config.pluginmanager.register(Recorder(config.rootpath))


class Division:
    def __init__(self, config: pytest.Config) -> None:
        self._root = config.rootpath
        self._wants_waiting = config.getoption("files") == "waiting"
        self._record = read(config.rootpath)

    def _seconds(self, path: Path) -> tuple[float, float]:
        return self._record.get(path.relative_to(self._root).as_posix(), (inf, inf))

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        if not collection_path.match("test_*.py"):
            return None
        elapsed, used = self._seconds(collection_path)
        is_waiting = elapsed >= WAITING_SECONDS and used < WAITING_SHARE * elapsed
        return True if is_waiting != self._wants_waiting else None

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        elapsed = {path: self._seconds(path)[0] for path in {item.path for item in items}}
        items.sort(key=lambda item: (-elapsed[item.path], item.path))


class Recorder:
    """Gets the reports of all workers. The plugin `costs` has put the processor time into them."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._elapsed: Counter[str] = Counter()
        self._used: Counter[str] = Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        name = report.nodeid.partition("::")[0]
        self._elapsed[name] += report.duration
        if report.when == "teardown":
            self._used[name] += report.cpu_seconds

    def pytest_sessionfinish(self, exitstatus: int) -> None:
        if exitstatus != pytest.ExitCode.INTERRUPTED:
            record = read(self._root) | {name: (it, self._used[name]) for name, it in self._elapsed.items()}
            rows = [(*seconds, name) for name, seconds in record.items() if (self._root / name).exists()]
            lines = (
                f"{elapsed:.1f} {used:.1f} {name}\n" for elapsed, used, name in sorted(rows, reverse=True)
            )
            (self._root / SECONDS).write_text("".join(lines))
