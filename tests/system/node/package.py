"""Builds, packs and installs the package for Node.js, outside the repository."""

import shutil
from pathlib import Path

from tests.promises.release.packages import NODE, run
from tests.unit.project.tree import ROOT

QUIETLY = "--loglevel", "error", "--no-audit", "--no-fund", "--ignore-scripts", "--prefer-offline"


def build(folder: Path, root: Path = ROOT) -> Path:
    """Compiles a copy of the package in a new folder, and returns that."""
    shutil.copytree(root / NODE, folder, ignore=shutil.ignore_patterns("node_modules", "dist", "*.tgz"))
    run("npm", "ci", *QUIETLY, cwd=folder)
    run("npm", "run", "build", cwd=folder)
    return folder


def pack(built: Path, folder: Path) -> Path:
    folder.mkdir(parents=True, exist_ok=True)
    run("npm", "pack", "--pack-destination", folder, cwd=built)
    [packed] = folder.glob("*.tgz")
    return packed


def install(folder: Path, *packages: str | Path) -> None:
    folder.mkdir(exist_ok=True)
    run("npm", "install", "--prefix", folder, *QUIETLY, *packages, cwd=folder)
