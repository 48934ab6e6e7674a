"""A node in a container with a real limit of memory, which is full while all its clients want everything."""

from collections import Counter

from tests.lab.campaigns.engines.docker_stories import in_background, stop, wait_for_health
from tests.lab.campaigns.engines.reader import PAGE, reader_with_image
from tests.lab.campaigns.engines.shell import block

LIMIT_MIB = 512
FILL = """
import itertools, os
from assentd import Client, SpaceExceeded

with Client(timeout_seconds=60) as client:
    for count in itertools.count():
        try:
            client.put(f"/full/{count:06}", os.urandom(250_000).hex())
        except SpaceExceeded:
            print(count)
            break
"""
# How many of each run at once, and their line. A watch that is served runs until `timeout` ends it.
READERS = {
    "etcdctl get": (16, "etcdctl --command-timeout 200s get --prefix /full/"),
    "assent get": (4, "assent --timeout 200 get --prefix /full/"),
    "etcdctl watch": (8, "timeout 60 etcdctl watch --prefix /full/ --rev $recent || [ $? = 124 ]"),
    "assent watch": (4, "timeout 60 assent watch --prefix /full/ --rev $recent || [ $? = 124 ]"),
    "etcdctl snapshot": (2, "etcdctl --command-timeout 200s snapshot save $(mktemp --dry-run)"),
    "assent snapshot": (1, "assent --timeout 200 snapshot save $(mktemp --dry-run)"),
}
CGROUP = "docker exec one sh -c 'cd /sys/fs/cgroup; cat {} memory/{} 2> /dev/null; true'"


class Memory:
    def __init__(self, lab):
        self._lab = lab

    def __iter__(self):
        yield self.a_node_is_filled_until_it_refuses_puts
        yield self.lists_watches_and_backups_at_once_get_nothing_killed
        yield self.one_at_a_time_they_are_answered

    def a_node_is_filled_until_it_refuses_puts(self):
        self._shell = shell = reader_with_image(self._lab)
        has_limits = shell.run("docker info --format '{{.MemoryLimit}}'") == "true\n"
        assert has_limits, "the cgroup of this process passes no memory controller on to its children"
        limit = f"--memory {LIMIT_MIB}m --memory-swap {LIMIT_MIB}m"
        shell.run(in_background(block(PAGE, "docker run --rm -p"), limit))
        wait_for_health(shell, "one")
        shell.wait_until("etcdctl get /none")
        self._count = int(shell.run("python -", given=FILL.encode()))
        assert self._count > 100, "the node refuses puts far too early"
        self._assert_that_nothing_was_killed()
        return f"{self._count * 500_000 >> 20} MiB in {LIMIT_MIB}"

    def lists_watches_and_backups_at_once_get_nothing_killed(self):
        lines = [f"recent={self._count - 50}"]
        for name, (count, line) in READERS.items():
            lines += [f"{{ {line}; }} > /dev/null && echo {name} &"] * count
        served = Counter(self._shell.run("\n".join([*lines, "wait"])).splitlines())
        self._assert_that_nothing_was_killed()
        assert served["etcdctl get"], f"the lists through the etcd port starve: {served}"
        # The others were refused, or waited too long. How many these are depends on the machine's speed.
        return ", ".join(f"{served[name]} of {count} `{name}`" for name, (count, _) in READERS.items())

    def one_at_a_time_they_are_answered(self):
        for program in ("etcdctl --command-timeout 200s", "assent --timeout 200"):
            listed = self._shell.run(f"{program} get --prefix /full/ | grep --count ^/full/")
            assert int(listed) == self._count, program
            self._shell.run(f"{program} snapshot save $(mktemp --dry-run)")
        self._assert_that_nothing_was_killed()
        assert stop(self._shell, "one") == "0"
        return "a whole list and a backup through each port"

    def _assert_that_nothing_was_killed(self):
        assert "oom_kill 0\n" in self._shell.run(CGROUP.format("memory.events", "memory.oom_control"))
