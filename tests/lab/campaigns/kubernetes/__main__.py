"""`python -m tests.lab.campaigns.kubernetes --programs DIR`: a real kube-apiserver and kubectl use Assent.

Prints a line for each step that passed. If one fails, the exit code is 1 and the logs stay.
"""

import argparse
import shutil
import sys
import tempfile
import traceback
from pathlib import Path

from tests.lab.campaigns.kubernetes.api_server import ApiServer, ProxiedCluster
from tests.lab.campaigns.kubernetes.campaign import Campaign
from tests.lab.campaigns.kubernetes.cut_machines import cut_each_machine
from tests.system.etcd.steps import play


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.lab.campaigns.kubernetes", description=__doc__.partition("\n")[0]
    )
    parser.add_argument(
        "--programs", type=Path, help="where kube-apiserver and kubectl are; by default the PATH"
    )
    options = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="assent-kubernetes-"))
    try:
        with ProxiedCluster(directory / "nodes") as cluster:
            server = ApiServer(options.programs, directory / "server", list(cluster.etcd.values()))
            try:
                print(f"ok   the API server starts ({server.start():.1f} s)", flush=True)
                play(Campaign(cluster, server).steps)
            finally:
                server.stop()

        def watches_go_on_while_a_machine_is_cut_off() -> str:
            return cut_each_machine(options.programs and options.programs.absolute(), directory / "cut")

        play([watches_go_on_while_a_machine_is_cut_off])
    except Exception:
        traceback.print_exc()
        print(f"\nThe logs are in {directory}")
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
