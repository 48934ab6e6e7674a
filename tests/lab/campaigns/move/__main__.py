"""`python -m tests.lab.campaigns.move --programs DIR`: Kubernetes and a lock move from etcd to Assent, and
back.

Prints a line for each step that passed, with its pause. If one fails, the exit code is 1 and the logs stay.
"""

import argparse
import shutil
import sys
import tempfile
import traceback
from contextlib import ExitStack
from pathlib import Path

from bench.deployed.programs import BUILD, Missing, fetch_etcd, go_load
from tests.lab.campaigns.move.life import Life
from tests.lab.campaigns.move.waiters import live_through_a_restore
from tests.system.etcd.steps import play


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.lab.campaigns.move", description=__doc__.partition("\n")[0]
    )
    parser.add_argument("--programs", type=Path, help="where kube-apiserver is; by default the PATH")
    options = parser.parse_args()
    try:
        go_load(Path(__file__).with_name("contender.go"))
        if not (BUILD / "etcdctl").exists():  # that of the tests is too old to raise a revision
            fetch_etcd()
    except Missing as reason:
        sys.exit(str(reason))
    directory = Path(tempfile.mkdtemp(prefix="assent-move-"))

    def no_waiter_takes_a_held_lock_after_the_restore_of_a_snapshot_of_etcd() -> str:
        return live_through_a_restore(directory / "snapshot", from_etcd=True)

    def no_waiter_takes_a_held_lock_after_the_restore_of_a_backup() -> str:
        return live_through_a_restore(directory / "backup", from_etcd=False)

    try:
        with ExitStack() as stack:
            play(Life(stack, options.programs, directory).steps)
        play([no_waiter_takes_a_held_lock_after_the_restore_of_a_snapshot_of_etcd])
        play([no_waiter_takes_a_held_lock_after_the_restore_of_a_backup])
    except Exception:
        traceback.print_exc()
        print(f"\nThe logs are in {directory}")
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
