"""The guest, which qemu emulates, and its network. Its files are in the working directory."""

import shlex
import subprocess

from tests.lab.campaigns.chart.engine import GATEWAY, ip
from tests.lab.campaigns.engines.shell import Shell

ADDRESS, PODS = "10.244.0.2", "10.244.1.0/24"  # as in the files below etc/
SLOW_SECONDS = 600  # the deadline for all that the emulated processor does
ELECTION_TIMEOUT_MS, HEARTBEAT_INTERVAL_MS = 1333, 200

_QEMU = """qemu-system-x86_64 -accel tcg -cpu Nehalem -m 2048 -nodefaults -display none -no-reboot
  -chardev file,id=log,path=logs/console.log,append=on -serial chardev:log -device virtio-rng-pci
  -drive file=root.img,format=raw,if=virtio,cache=unsafe
  -drive file=spare.img,format=raw,if=virtio,cache=unsafe
  -netdev tap,id=net,ifname=tap0,script=no,downscript=no -device virtio-net-pci,netdev=net,romfile=
  -kernel kernel -initrd initrd -append"""
_KERNEL = """root=/dev/vda console=ttyS0 quiet net.ifnames=0 no_timer_check \
  mitigations=off lsm=capability cryptomgr.notests"""
_SSH = f"""ssh -q -F none -i id -o IdentitiesOnly=yes -o BatchMode=yes -o StrictHostKeyChecking=no
  -o UserKnownHostsFile=/dev/null -o ConnectTimeout=120 -o KexAlgorithms=curve25519-sha256 root@{ADDRESS}"""


class Guest(Shell):
    """Root's shell on the guest, which has a spare disk, /dev/vdb. Each call begins in root's home."""

    def __init__(self) -> None:
        super().__init__("the guest", _SSH.split())
        ip("link set lo up")
        ip("tuntap add tap0 mode tap")
        ip(f"address add {GATEWAY}/24 dev tap0")
        ip("link set tap0 up")
        ip(f"route add {PODS} via {ADDRESS}")
        with open("spare.img", "wb") as file:
            file.truncate(1 << 30)
        self.boot()

    def _command(self, lines: str) -> list[str]:
        return [*self._entering, f"bash -ec {shlex.quote(lines)}"]

    def boot(self) -> None:
        self._qemu = subprocess.Popen([*_QEMU.split(), _KERNEL], stdin=subprocess.DEVNULL)
        self.wait_until("true", seconds=SLOW_SECONDS)

    def lose_power(self) -> None:
        """The guest loses its page cache. Its disks keep all that it has handed to them."""
        self._qemu.kill()
        self._qemu.wait()

    def assert_that_nothing_was_killed(self) -> None:
        assert "oom_kill 0\n" in self.run("cat /proc/vmstat"), self.run("dmesg | tail")
