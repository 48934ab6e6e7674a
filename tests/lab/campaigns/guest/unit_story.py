"""A single node under the shipped unit, so that no other node can make up for what it loses."""

from pathlib import Path

from tests.lab.campaigns.engines.shell import unit_block
from tests.lab.campaigns.guest import load
from tests.lab.campaigns.guest.machine import (
    ADDRESS,
    ELECTION_TIMEOUT_MS,
    HEARTBEAT_INTERVAL_MS,
    SLOW_SECONDS,
)

LIMIT_MIB = 256
ASSENT = f"assent --keys /source/root.key --timeout {SLOW_SECONDS}"
SETTINGS = f"""ASSENT_SEEDS={ADDRESS}
ASSENT_ELECTION_TIMEOUT_MS={ELECTION_TIMEOUT_MS}
ASSENT_HEARTBEAT_INTERVAL_MS={HEARTBEAT_INTERVAL_MS}
ASSENT_SNAPSHOT_INTERVAL_ENTRIES=100
"""
# The node's syncs do nothing for these files, which are on another disk. Only the last may be lost.
LAST_LINES = f"""cd /mnt; {ASSENT} snapshot save backup; assent keys new
    sha256sum * > ~/sums; sync ~/sums ~; echo content > unsynced"""


class Unit:
    def __init__(self, guest):
        self._guest = guest

    def __iter__(self):
        yield self.the_page_founds_a_cluster
        yield self.the_power_fails_amid_writes
        yield self.the_files_of_commands_have_survived
        yield self.the_node_stays_below_its_memory_max
        self._guest.run("systemctl disable --now assent")

    def the_page_founds_a_cluster(self):
        guest = self._guest
        guest.run("cat >> /etc/assent/node.env", given=SETTINGS.encode())
        guest.run(f"""cd /source; assent keys new --endpoints tcp://{ADDRESS}:7001
            {unit_block("/etc/assent/ && systemctl enable")}
            {ASSENT} cluster init
            mkfs.xfs -q /dev/vdb; mount /dev/vdb /mnt; sync""")
        Path("root.key").touch(0o600)
        Path("root.key").write_text(guest.run("cat /source/root.key"))
        with load.connect("root.key", ADDRESS) as client:
            client.put("/greeting", "hello")
        return f"on Linux {guest.run('uname --kernel-release').strip()}"

    def the_power_fails_amid_writes(self):
        with load.connect("root.key", ADDRESS) as client:
            written = load.lose_power_amid_writes(self._guest, client, LAST_LINES)
            self._guest.boot()
            return load.check_writes(client, written)

    def the_files_of_commands_have_survived(self):
        checked = self._guest.run("mount /dev/vdb /mnt; cd /mnt; sha256sum --check ~/sums")
        self._guest.run("test ! -s /mnt/unsynced")
        return f"{', '.join(checked.splitlines())}, and a file without a sync is lost"

    def the_node_stays_below_its_memory_max(self):
        guest = self._guest
        guest.run(f"systemctl set-property assent MemoryMax={LIMIT_MIB}M")
        assert int(guest.run("cat /sys/fs/cgroup/system.slice/assent.service/memory.max")) == LIMIT_MIB << 20
        with load.connect("root.key", ADDRESS) as client:
            told = load.fill(client, LIMIT_MIB)
            client.cluster.save_snapshot("full.backup", timeout_seconds=SLOW_SECONDS)
        guest.assert_that_nothing_was_killed()
        assert guest.run("systemctl show --value --property NRestarts assent") == "0\n"
        return f"{told}, and a list and a backup work"
