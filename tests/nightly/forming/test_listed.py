"""Real nodes with --cluster, on hosts of the lab: only `assent cluster init` begins their cluster."""

import shutil

from kvstore.version import VERSION
from tests.harness.waiting import wait_for
from tests.lab.hosts import Lab, warn_if_missing
from tests.promises.docs.hosts import DEADLINE_SECONDS, NAMES, Operator

LIST = ",".join(f"n{number}=tcp://10.0.0.{number}:7101" for number in "123")
ASSENT = "assent --endpoints " + ",".join(f"tcp://10.0.0.{number}:7001" for number in "123")


def test_two_wiped_nodes_of_three_wait_and_are_refused_a_cluster(tmp_path):
    with Lab(tmp_path / "lab", NAMES) as lab:
        warn_if_missing(lab.reason)
        if not lab.is_isolated:
            return
        operator = Operator(lab, tmp_path)

        def start(name, more=""):
            flags = f"--name {name} --data-dir {name} --insecure --cluster {LIST} --client tcp://0.0.0.0:7001"
            return operator.start(name, f"assent node {flags} {more}")

        def run(words):
            return operator.run("n1", f"{ASSENT} {words}")

        nodes = [start(name)[0] for name in NAMES]
        code, shown = run("--timeout 60 cluster init")
        assert (code, shown.count("voter")) == (0, 3), shown
        for node in nodes:
            node.kill()
            node.wait(DEADLINE_SECONDS)
        for name in NAMES[:2]:  # the one that has begun, and one that was added
            node, log = start(name, "--cluster-token staging")
            assert node.wait(DEADLINE_SECONDS) == 11 and "--cluster-token" in log.read_text()
            shutil.rmtree(tmp_path / name)
        logs = [start(name)[1] for name in NAMES[:2]]
        wait_for(lambda: all("assent cluster init" in log.read_text() for log in logs), "two nodes that wait")
        wait_for(lambda: run("--timeout 2 status")[1].count("assent cluster init") == 2, "both in the status")
        assert f"all have {VERSION}" in run("--timeout 2 doctor")[1]
        code, shown = run("--timeout 2 cluster init")
        assert code and "also names n3" in shown, shown
