"""Makes the guest's disk: a Debian with a kernel, in which Assent is installed, and the images for its pods.

All of this happens before the boot, because the emulated processor would take many times as long.
"""

import hashlib
import json
import re
import shutil
import subprocess
from pathlib import Path

from tests.lab.campaigns.engines import roots
from tests.lab.campaigns.engines.shell import COMMAND_SECONDS, unit_block
from tests.system.deploy import dockerfile
from tests.unit.project.tree import ROOT

_PACKAGES = (
    *("linux-image-cloud-amd64", "systemd-sysv", "udev", "dbus", "kmod", "openssh-server", "iproute2"),
    *("procps", "e2fsprogs", "xfsprogs"),
    *("containerd", "runc", "containernetworking-plugins", "tini"),
)
_SMALL_INITRD = """chroot "$1" sh -ec 'cd /etc/initramfs-tools
  printf "%s\\n" MODULES=list RESUME=none FSTYPE=ext4 > conf.d/small
  printf "%s\\n" virtio_pci virtio_blk ext4 >> modules
  update-initramfs -u' """
SYSTEM = roots.Root("guest", "trixie", _PACKAGES, (_SMALL_INITRD, roots.IMAGE_PYTHON))

# These would only cost time at each boot.
_IDLE_UNITS = """{apt-daily,apt-daily-upgrade,e2scrub_all,xfs_scrub_all,fstrim,dpkg-db-backup}.timer \
  {e2scrub_reap,ldconfig,getty-static,getty@,serial-getty@,modprobe@,sshd-keygen}.service \
  {dev-{hugepages,mqueue},sys-kernel-{debug,tracing,config},sys-fs-fuse-connections}.mount \
  systemd-{udev-trigger,udev-load-credentials,sysctl,random-seed,modules-load,network-generator}.service \
  systemd-{logind,sysusers,binfmt,journal-catalog-update,hwdb-update,networkd,networkd-wait-online}.service"""
# The part of the system that stands in for the image python:3.15-slim.
_BASE_IMAGE = """--exclude={systemd,gconv,'perl*','libapt*',pip} bin lib lib64 usr/lib64 \
  etc/{passwd,group,nsswitch.conf,ld.so.cache} usr/bin/{sh,dash,sleep,tini,python3,python3.15} \
  opt/python usr/lib/x86_64-linux-gnu"""
_IMPORT = """mount --types proc none /proc; mount --types tmpfs none /run
  containerd --log-level fatal &
  until [ -S /run/containerd/containerd.sock ]; do kill -0 $!; sleep 0.2; done
  ctr --namespace k8s.io images import --local /images.tar; rm /images.tar; kill $!; wait"""


def make(system: Path, wheels: Path, kubelet: Path) -> None:
    """Leaves `root.img`, `kernel`, `initrd` and `id`, the key for ssh, in the working directory."""
    _run(f"""cp --archive '{system}' root; cp --recursive '{wheels}' root/wheels
        cp '{kubelet}' root/usr/bin; cp --recursive '{ROOT}/tests/lab/campaigns/guest/etc' root
        mkdir --parents root/source root/root/.ssh
        git -C '{ROOT}' ls-files -z --cached --others --exclude-standard |
          tar -C '{ROOT}' --create --null --files-from - --ignore-failed-read | tar -x -C root/source""")
    _run(
        "chroot root env -i -C /source PATH=/usr/sbin:/usr/bin PIP_{QUIET,NO_INDEX}=1 "
        "PIP_FIND_LINKS=/wheels sh -e",
        given=unit_block("-m venv"),
    )
    _add_images()
    _run(f"""ssh-keygen -q -t ed25519 -N '' -f id; mv id.pub root/root/.ssh/authorized_keys
        echo UsePAM no > root/etc/ssh/sshd_config.d/quick.conf
        echo n1 > root/etc/hostname; echo 127.0.0.1 localhost n1 > root/etc/hosts; : > root/etc/resolv.conf
        echo /dev/vda / ext4 defaults 0 1 > root/etc/fstab
        for unit in {_IDLE_UNITS}; do ln --symbolic --force /dev/null root/etc/systemd/system/$unit; done
        (cd root/etc/systemd/system/multi-user.target.wants; rm containerd.service; ln -s ../network.service)
        find root/usr/lib/systemd/system-generators -type f ! -name '*fstab*' -delete
        cp root/boot/vmlinuz-* kernel; cp root/boot/initrd.img-* initrd
        mke2fs -q -t ext4 -d root root.img 8G""")
    shutil.rmtree("root")


def _add_images() -> None:
    """Gives containerd two images: Assent with the Dockerfile's settings, and a pod's first process."""
    _run(f"""install --mode=0644 root/source/deploy/container/start.sh root/opt/assent
        tar --create --file layer.tar --directory root {_BASE_IMAGE} opt""")
    with open("layer.tar", "rb") as file:
        layers = {"type": "layers", "diff_ids": [f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}"]}
    last = dict(re.findall(r"^([A-Z]+) (.*)$", dockerfile.TEXT, re.MULTILINE))
    images = {
        "pause": {"Entrypoint": ["/usr/bin/sleep", "infinity"]},
        "assent": {
            "Entrypoint": json.loads(last["ENTRYPOINT"]),
            "Cmd": json.loads(last["CMD"]),
            "Env": last["ENV"].replace("$PATH", "/usr/bin").split(),
            "User": last["USER"],
            "Volumes": {last["VOLUME"]: {}},
        },
    }
    manifest = []
    for name, settings in images.items():
        described = {"architecture": "amd64", "os": "linux", "config": settings, "rootfs": layers}
        Path(f"{name}.json").write_text(json.dumps(described))
        manifest += [{"Config": f"{name}.json", "RepoTags": [f"localhost/{name}:1"], "Layers": ["layer.tar"]}]
    Path("manifest.json").write_text(json.dumps(manifest))
    _run("tar --create --remove-files --file root/images.tar layer.tar *.json")
    _run("unshare --root root --mount --pid --fork --kill-child env -i PATH=/usr/bin sh -e", given=_IMPORT)


def _run(lines: str, given: str = "") -> None:
    command = ["bash", "-o", "pipefail", "-ec", lines]
    subprocess.run(
        command, input=given, text=True, stdout=subprocess.DEVNULL, check=True, timeout=COMMAND_SECONDS
    )
