"""A reader saves a backup and sets limits, loses all disks, and follows docs/restore.md."""

import re
import shutil

from tests.harness.waiting import wait_for
from tests.lab.hosts import Lab
from tests.promises.docs.hosts import DEADLINE_SECONDS, NAMES, Operator, commands_of
from tests.promises.docs.markdown import ROOT
from tests.promises.docs.tour import shape, steps


def steps_of(page):
    return [(step.command, step.shown.rstrip("\n")) for step in steps([ROOT / "docs" / page])]


def without_chance(text):
    """Public keys, times and ages differ from run to run, and `restore_source` comes ten seconds late."""
    text = re.sub(r"(?m)^assent: alarm restore_source .*\n?", "", text)
    text = re.sub(r"(?m)^(key\tmain) .*$", r"\1", text)
    return re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d|for \d+ s", "THEN", text).rstrip("\n")


def test_all_is_lost_and_comes_back(tmp_path):
    with Lab(tmp_path / "lab", NAMES) as lab:
        operator = Operator(lab, tmp_path)
        nodes = operator.set_up()
        operator.environment["ASSENT_KEYS"] = "root.key"

        def shown(command):
            return without_chance(operator.run("n1", command)[1])

        for command, expected in [steps_of("backup.md")[0], *steps_of("limits.md")]:
            assert shown(command) == without_chance(expected)
        for name, node in zip(NAMES, nodes, strict=True):
            node.kill()
            node.wait(DEADLINE_SECONDS)
            shutil.rmtree(tmp_path / f"data-{name}")

        del operator.environment["ASSENT_KEYS"]
        (tmp_path / "one.backup").rename(tmp_path / "latest.backup")
        for name in NAMES:
            operator.start_node(name, commands_of("restore.md")[0])
        (get, value), (status, table) = steps_of("restore.md")
        assert shown(get) == value
        # A node raises its alarm a moment after it has the data.
        wait_for(lambda: shape(shown(status)) == shape(without_chance(table)), lambda: shown(status))
        assert operator.run("n1", "assent --keys root.key user confirm")[0] == 0
        wait_for(lambda: "users_unconfirmed" not in shown(status), "the end of the alarm")
        assert operator.run("n1", "assent --keys web.key get /app/a")[0] == 4  # written after the backup
