"""The first steps of the README and the tour that continues them, typed against three real nodes.

The documented ports are replaced by those of the nodes on the way in, and back again in what comes out.
Blocks marked `varies` show what depends on chance: which node leads, terms, indexes. They are compared by
shape. Those marked `service` need the tour's own programs, so test_guides.py types them.
"""

import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from tests.harness.process_cluster import ProcessCluster
from tests.promises.docs.markdown import ROOT, Block, blocks

README = ROOT / "README.md"
TOUR = ROOT / "docs" / "tour.md"
DOCUMENTED_CLIENTS = {f"n{number}": f"tcp://127.0.0.1:700{number}" for number in (1, 2, 3)}
DOCUMENTED_WATCH = "tcp://127.0.0.1:7201"
COMMAND_SECONDS = 60
END_OF_OUTPUT = "\x1e"


class Step(NamedTuple):
    """A command of the tour and what it shows."""

    command: str
    shown: str
    varies: bool
    place: str


def steps(pages: Sequence[Path]) -> list[Step]:
    found = []
    for page in pages:
        for block in blocks(page):
            if block.info.split()[:1] == ["console"] and "service" not in block.info:
                found += list(_steps_of(page, block))
    return found


def _steps_of(page: Path, block: Block) -> Iterator[Step]:
    for part in re.split(r"^\$ ", block.text, flags=re.MULTILINE)[1:]:
        command, _, shown = part.partition("\n")
        yield Step(command, shown, "varies" in block.info, f"{page.name}:{block.line}")


def environment(cluster: ProcessCluster) -> dict[str, str]:
    return {
        **os.environ,
        "ASSENT_ENDPOINTS": ",".join(cluster.endpoints),
        "PYTHONPATH": str(ROOT),
        # The launcher begins with whatever python3 is first on the path.
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    }


def check_tour(
    endpoints: Mapping[str, str],
    variables: Mapping[str, str],
    directory: Path,
    pages: Sequence[Path] = (README, TOUR),
) -> None:
    """Types the pages into a shell with these variables. `endpoints` are those of a new cluster, by node."""
    tour = steps(pages)
    assert len(tour) >= 10
    for step, output in zip(tour, _outputs(tour, variables, directory), strict=True):
        shown = documented(output, endpoints)
        complaint = f"{step.place}: `{step.command}` shows\n{shown}\nand not\n{step.shown}"
        if step.varies:
            assert shape(shown) == shape(step.shown), complaint
            assert shown.split().count("leader") == 1, complaint
        else:
            assert shown.rstrip("\n") == step.shown.rstrip("\n"), complaint


def _outputs(tour: list[Step], variables: Mapping[str, str], directory: Path) -> list[str]:
    """What each command shows, all of them in one shell, as a reader would type them."""
    # The status of a command is kept for the next, which may be `echo $?`.
    script = "".join(
        f"{step.command}\nstatus=$?; printf '{END_OF_OUTPUT}'; (exit $status)\n" for step in tour
    )
    done = subprocess.run(
        ["bash"],
        input=script,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        cwd=directory,
        env=variables,
        text=True,
        timeout=COMMAND_SECONDS,
    )
    outputs = done.stdout.split(END_OF_OUTPUT)
    assert len(outputs) == len(tour) + 1, done.stdout
    return outputs[:-1]


def documented(text: str, endpoints: Mapping[str, str]) -> str:
    """The text with the ports, time and author of the README, without the lines of progress that an import
    writes if it is slow: how fast this machine is at the moment is not what the README tells."""
    text = re.sub(r"^\d+ of \d+ keys\n", "", text, flags=re.MULTILINE)
    text = re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d [+-]\d{4}", "2026-05-06 14:05:07 +0200", text)
    text = re.sub(
        r"('assent \w+)( by [^']+)?' \(unverified\) on \S+", r"\1 by alice' (unverified) on laptop", text
    )
    for name, endpoint in endpoints.items():
        text = text.replace(endpoint, DOCUMENTED_CLIENTS[name])
    return text


def undocumented(text: str, cluster: ProcessCluster) -> str:
    """The text with the ports of this cluster."""
    for name, endpoint in DOCUMENTED_CLIENTS.items():
        text = text.replace(endpoint, cluster.client_endpoints[name])
    return text.replace(DOCUMENTED_WATCH, cluster.watch_endpoints["n1"])


def shape(text: str) -> list[list[str]]:
    """Words by line; roles and numbers alike, endpoints as they are."""
    alike = re.sub(r"\b(?:leader|follower)\b", "ROLE", text)
    return [[re.sub(r"^\d+$", "N", word) for word in line.split()] for line in alike.splitlines()]
