"""Machines in the lab: containers with systemd as process 1, at the addresses of docs/deployment.md."""

from tests.lab.campaigns.engines import roots
from tests.lab.campaigns.engines.lab import REPOSITORY, Lab
from tests.lab.campaigns.engines.shell import Shell

# SYS_ADMIN lets systemd make the sandbox of a unit. /proc/sys stays read-only, and the clock cannot be set.
OPTIONS = f"""--detach --tty --network machines --env container=docker --stop-signal RTMIN+3 \
  --cap-add SYS_ADMIN --cap-add SYS_PTRACE --security-opt seccomp=unconfined --cgroupns private \
  --tmpfs /run --tmpfs /tmp:exec --volume /wheels:/wheels:ro --volume {REPOSITORY}:{REPOSITORY}:ro \
  --volume ssh:$HOME/.ssh --volume share:/mnt/backups"""
# Newer versions of systemd need cgroups of version 2, whichever the engine uses.
BOOT = """umount --recursive /sys/fs/cgroup && mount --types cgroup2 none /sys/fs/cgroup
  mount --make-rshared / && exec /sbin/init"""
NETWORK = """docker network inspect machines ||
  docker network create --subnet 10.0.0.0/24 --gateway 10.0.0.254 machines"""
# All machines share root's folder for ssh, in which the first one makes a key.
SSH = """cd ~/.ssh && chmod 0700 . && { [ -e id_ed25519 ] || ssh-keygen -q -t ed25519 -N '' -f id_ed25519; }
  cp id_ed25519.pub authorized_keys
  printf 'StrictHostKeyChecking no\\nUserKnownHostsFile /dev/null\\nLogLevel error\\n' > config"""


class Machine(Shell):
    """A machine that has booted, with root's shell on it. Root reaches the other machines with ssh."""

    def __init__(self, lab: Lab, name: str, address: str, root: roots.Root) -> None:
        super().__init__(name, [*lab.entering, "docker", "exec", "--interactive", name])
        self.address, self._outside = address, lab.shell()
        self._outside.run(NETWORK)
        naming = f"--name {name} --hostname {name} --ip {address}"
        self._outside.run(f"docker run {OPTIONS} {naming} {lab.image(root)} sh -ec '{BOOT}'")
        self._wait_for_boot()
        self.run(f"({SSH})")

    def reboot(self) -> None:
        self._outside.run(f"docker restart --time 120 {self.name}")
        self._wait_for_boot()

    def remove(self) -> None:
        """The machine is lost with its disk. A new one can take its name and address."""
        self._outside.run(f"docker rm --force {self.name}")

    def _wait_for_boot(self) -> None:
        self.wait_until("systemctl is-active multi-user.target")


def three_machines(lab: Lab, root: roots.Root) -> list[Machine]:
    return [Machine(lab, f"n{number}", f"10.0.0.{number}", root) for number in (1, 2, 3)]


def workstation(lab: Lab) -> Machine:
    """It has etcdctl, too."""
    return Machine(lab, "workstation", "10.0.0.10", roots.SYSTEMD_257)
