"""The last release's program and all releases' data, for tests that use them beside the present code.

The last release's nodes and clients run in one cluster with this version. The data of every release opens.

`tests/system/cluster/test_rolling_upgrade.py` upgrades a cluster of the last release to the present code, and
`test_interface.py` checks that the code still has its public names, arguments and flags. So after a release,
add each newly documented module to `MODULES` in `interface.py`. Then add the release's source, and record
what it offers and stores:

    git archive -9 -o tests/promises/golden/program-VERSION.zip vVERSION actors raft kvstore assentd
    unzip -d build/released tests/promises/golden/program-VERSION.zip
    PYTHONPATH=build/released python -P tests/promises/golden/interface.py \\
        > tests/promises/golden/interface-VERSION.txt
    PYTHONPATH=build/released python -P tests/promises/golden/make_released.py VERSION
    PYTHONPATH=build/released python -P tests/promises/golden/released_library.py VERSION

Name the release as `LAST` here, with its cluster version. Name its commit as `LAST_RELEASE` in
`tests/unit/project/tree.py`, from which the campaigns `chart` and `engines` upgrade. Add it to the versions
in `test_released_node.py` and `test_replicated.py`. Delete the source and the interface of the previous
release, and keep its data. `test_released_zeromq.py` says how the npm package and the example are recorded.
"""

from pathlib import Path
from shutil import unpack_archive

LAST = "2.0.0"
LAST_CLUSTER_VERSION = 6  # the newest that it knows
PROGRAM = Path(__file__).with_name(f"program-{LAST}.zip")


def unpack_program(directory: Path) -> Path:
    """Returns `directory`. With it as PYTHONPATH, `python -P` imports the packages of the last release."""
    unpack_archive(PROGRAM, directory)
    return directory


def unpack_data(name: str, directory: Path) -> Path:
    """Returns `directory`, with the files that a release has left."""
    unpack_archive(PROGRAM.with_name(f"{name}.zip"), directory)
    return directory
