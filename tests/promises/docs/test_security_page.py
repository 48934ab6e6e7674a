"""The way to three machines, typed as docs/security.md has it, on the three hosts of a lab."""

from tests.lab.hosts import Lab
from tests.promises.docs.hosts import NAMES, Operator, commands_of

MAX_COMMANDS = 7


def test_three_machines_take_seven_commands(tmp_path):
    assert len(commands_of("security.md")) - 1 + len(NAMES) <= MAX_COMMANDS  # each host starts a node
    with Lab(tmp_path / "lab", NAMES) as lab:
        operator = Operator(lab, tmp_path)
        operator.set_up()
        refused, output = operator.run("n3", "assent --keys web.key put /other no")
        assert refused and 'web may not write "/other": it may write /app' in output
        assert operator.run("n3", "assent --keys root.key get /app/greeting") == (0, "hello\n")
