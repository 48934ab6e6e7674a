"""Hosts of a lab: real processes, each with what its host gives it.

A machine may refuse hosts of their own. Then the output of pytest says so, and tests of what only they have
end at once.
"""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.harness.waiting import wait_for
from tests.lab.hosts import ROOT, Lab, warn_if_missing
from tests.lab.switch import Settings

DEADLINE_SECONDS = 60.0


@pytest.fixture
def lab(tmp_path):
    with Lab(tmp_path / "lab", ["n1", "n2"]) as lab:
        warn_if_missing(lab.reason)
        yield lab


def output(lab: Lab, name: str, code: str, **options: object) -> str:
    """What a short Python program prints on a host."""
    log = lab.hosts[name].directory.parent / f"{time.monotonic_ns()}.log"
    process = lab.hosts[name].start([sys.executable, "-c", code], log, **options)
    assert process.wait(DEADLINE_SECONDS) == 0, log.read_text()
    return log.read_text()


def wait_for_text(text: str, log: Path) -> None:
    wait_for(lambda: text in log.read_text(), lambda: f"{text!r} in: {log.read_text()}")


@pytest.mark.parametrize("isolated", [None, False])
def test_a_process_has_few_open_files_and_ends_with_the_lab(tmp_path, isolated):
    code = "import resource; print(*resource.getrlimit(resource.RLIMIT_NOFILE))"
    with Lab(tmp_path, ["n1"], isolated=isolated) as lab:
        assert output(lab, "n1", code, open_files=77) == "77 77\n"
        lasting = lab.hosts["n1"].start(["sleep", "60"], tmp_path / "log")
        lasting.send_signal(signal.SIGSTOP)
    assert lasting.returncode == -signal.SIGKILL


def test_a_program_that_is_not_there_ends_as_in_a_shell(lab, tmp_path):
    log = tmp_path / "log"
    assert lab.hosts["n1"].start(["no-such-program"], log).wait(DEADLINE_SECONDS) == 127
    assert "no-such-program" in log.read_text()


@pytest.mark.parametrize("isolated", [None, False])
def test_nothing_is_left_when_the_owner_of_a_lab_is_killed(tmp_path, isolated):
    code = f"""
import sys
from pathlib import Path
from tests.lab.hosts import Lab
lab = Lab(Path({str(tmp_path)!r}), ["n1", "n2"], isolated={isolated})
started = [host.start(["sleep", "60"], host.directory.parent / "log") for host in lab.hosts.values()]
hosts = [host.pid for host in lab.hosts.values() if host.pid]
print(*hosts, *[each.pid for each in started], flush=True)
sys.stdin.read()  # until this test ends
"""
    command = [sys.executable, "-c", code]
    with subprocess.Popen(
        command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as owner:
        pids = [int(each) for each in owner.stdout.readline().split()]
        owner.kill()
    assert len(pids) >= 2
    wait_for(lambda: not any(map(_lives, pids)), f"the end of {pids}")


def _lives(pid: int) -> bool:
    try:
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False


def test_each_host_has_a_small_disk_of_its_own_that_can_be_full(lab):
    if not lab.is_isolated:
        return
    host = lab.hosts["n1"]
    write = f"""
import os
try:
    with open({str(host.directory / "file")!r}, "wb") as file:
        file.write(bytes(100_000))
    print("written")
except OSError as error:
    print(os.strerror(error.errno))
"""
    host.fill_disk()
    assert output(lab, "n1", write) == "No space left on device\n"
    host.free_disk()
    assert output(lab, "n1", write) == "written\n"
    assert host.outside(host.directory / "file").read_bytes() == bytes(100_000)
    assert os.listdir(host.directory) == []
    assert os.listdir(lab.hosts["n2"].outside(lab.hosts["n2"].directory)) == []


def test_a_hardened_proc_has_processes_only(lab):
    if not lab.is_isolated:
        return
    code = "import os; print(os.path.exists('/proc/stat'), os.path.exists('/proc/self/stat'))"
    assert output(lab, "n1", code) == "True True\n"
    lab.hosts["n1"].has_hardened_proc = True
    assert output(lab, "n1", code) == "False True\n"


def test_hosts_find_each_other_by_the_names_that_the_name_server_knows(lab):
    if not lab.is_isolated:
        return
    lab.name_server.tell("moved.test", "10.77.0.9", "10.77.0.8")
    code = """
import socket
for name in "n2", "moved.test", "unknown.test":
    try:
        print(sorted({found[4][0] for found in socket.getaddrinfo(name, None)}))
    except socket.gaierror as error:
        print(error.errno == socket.EAI_NONAME)
"""
    assert output(lab, "n1", code) == "['10.77.0.2', 'fd77::2']\n['10.77.0.8', '10.77.0.9']\nTrue\n"


def test_malformed_packets_do_not_end_the_network(lab):
    if not lab.is_isolated:
        return
    code = """
import random, socket
rng = random.Random(1)

def damaged(text):
    bad = bytearray.fromhex(text)
    for _ in range(rng.randint(0, 4)):
        bad[rng.randrange(len(bad))] = rng.randrange(256)
    return bytes(bad[: rng.randint(1, len(bad))])

packets = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
packets.bind(("lab", 0x0800))
questions = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
for _ in range(1000):
    packets.send(damaged("450000140000000040060000 0a4d0001 0a4d0002"))
    questions.sendto(damaged("000101000001000000000000 026e3200 00010001"), ("10.77.0.254", 53))
print(socket.gethostbyname("n2"))
"""
    assert output(lab, "n1", code) == "10.77.0.2\n"


PARTNER = """
import socket
listener = socket.create_server(("::", 7001), family=socket.AF_INET6, dualstack_ipv6=True)
print("ready", flush=True)
held = []
while True:
    held.append(listener.accept())
"""
CALLER = """
import socket, sys, time
connections = [socket.create_connection((address, 7001)) for address in sys.argv[1:]]
print("connected", flush=True)
for connection in connections:
    try:
        while True:
            connection.send(b"data")
            time.sleep(0.01)
    except ConnectionResetError:
        print("reset", flush=True)
try:
    socket.create_connection((sys.argv[1], 7001))
except ConnectionRefusedError:
    print("refused", flush=True)
"""


def test_a_reset_breaks_connections_and_refuses_new_ones(lab, tmp_path):
    if not lab.is_isolated:
        return
    caller, partner = lab.hosts.values()
    partner.start([sys.executable, "-c", PARTNER], tmp_path / "partner")
    wait_for_text("ready", tmp_path / "partner")
    log = tmp_path / "caller"
    process = caller.start([sys.executable, "-c", CALLER, partner.address, partner.address6], log)
    wait_for_text("connected", log)
    lab.switch.change("n1", "n2", Settings(resets=True))
    assert process.wait(DEADLINE_SECONDS) == 0
    assert log.read_text() == "connected\nreset\nreset\nrefused\n"


def test_a_lab_on_the_loopback_interface_refuses_to_cut_links(tmp_path):
    with Lab(tmp_path, ["n1", "n2"], isolated=False) as lab, pytest.raises(RuntimeError, match="loopback"):
        lab.switch.cut("n1", "n2")


FORBID_HOSTS = """
import sys
from contextlib import suppress
import pytest
from tests.lab import namespaces
with suppress(OSError):  # the machine forbids them itself
    namespaces.unshare(namespaces.NEW_USER)
    with open("/proc/sys/user/max_user_namespaces", "w") as most:  # within the new one
        most.write("0")
sys.exit(pytest.main(sys.argv[1:]))
"""


def test_the_output_of_pytest_says_once_that_hosts_of_their_own_are_not_allowed(tmp_path):
    options = ["-k", "test_a_hardened_proc or test_each_host", "--basetemp", tmp_path / "inner", "-n", "1"]
    command = [sys.executable, "-c", FORBID_HOSTS, "tests/lab/test_hosts.py", *options]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
    assert result.stdout.count("UserWarning: namespaces are not allowed here") == 1, result.stdout
