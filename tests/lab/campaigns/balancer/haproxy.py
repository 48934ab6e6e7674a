"""HAProxy with the manual's configuration, and the ways in which the campaign varies that."""

import re
import socket
from contextlib import suppress
from typing import NamedTuple

from tests.harness.waiting import wait_for
from tests.lab.processes import Supervised
from tests.lab.world import NODES
from tests.promises.docs.markdown import ROOT, blocks

PAGE = ROOT / "docs" / "deployment.md"
IDLE_SECONDS = 30  # in place of the manual's two minutes, which would only make the run longer


class Setup(NamedTuple):
    name: str
    has_checks: bool
    is_gathered: bool  # all first connections of the program go to the node that will fail
    is_random: bool = False


SETUPS = (
    Setup("manual", has_checks=True, is_gathered=True),
    Setup("gathered", has_checks=False, is_gathered=True),
    Setup("spread", has_checks=False, is_gathered=False),
    Setup("random", has_checks=False, is_gathered=True, is_random=True),
)


def replaced(text, pattern, new):
    text, count = re.subn(pattern, new, text)
    assert count, f"the configuration in {PAGE.name} lacks {pattern!r}"
    return text


def configuration(setups, addresses, control):
    """`setups` is by port. Each program has a port of its own, so that no other disturbs its round robin."""
    [manual] = [block.text + "\n" for block in blocks(PAGE) if block.info == "haproxy"]
    for number, address in enumerate(addresses, 1):
        manual = replaced(manual, rf"10\.0\.0\.{number}:", f"{address}:")
    head, _, listen = replaced(manual, r" 2m\n", f" {IDLE_SECONDS}s\n").partition("listen assent\n")
    parts = [replaced(head, "global\n", f"global\n    stats socket {control} level admin\n")]
    for port, setup in setups.items():
        part = f"listen {port}\n" + replaced(listen, "bind :7001", f"bind :{port}")
        if not setup.has_checks:
            part = replaced(part, r".*(httpchk|check).*\n", "")
        # Without the number, HAProxy would draw two nodes, and take the one with fewer connections.
        parts.append(replaced(part, "roundrobin", "random(1)") if setup.is_random else part)
    return "".join(parts)


class Balancer:
    def __init__(self, host, directory, setups, addresses):
        self._control, self._setups, path = directory / "control", setups, directory / "haproxy.cfg"
        path.write_text(configuration(setups, addresses, self._control))
        self.process = Supervised(host, ["haproxy", "-db", "-f", str(path)], directory / "haproxy.log")

    def start(self):
        self.process.start()
        wait_for(lambda: self._tell("show info"), "HAProxy")

    def gather(self, victim):
        self._set_others(victim, "drain")

    def release(self, victim):
        """Lets new connections reach all nodes. Checks that the fault will hit what it is meant to."""
        self._set_others(victim, "ready")
        header, *lines = [line.split(",") for line in self._tell("show stat").splitlines() if line]
        for port, setup in self._setups.items():
            [line] = [line for line in lines if line[:2] == [str(port), victim]]
            server = dict(zip(header, line, strict=False))
            assert int(server["scur"]) or not setup.is_gathered, f"port {port} does not lead to {victim}"
            assert server["check_status"].strip("* ") in ("", "INI", "L7OK"), server["check_status"]

    def _set_others(self, victim, state):
        ports = [port for port, setup in self._setups.items() if setup.is_gathered]
        servers = [f"{port}/{name}" for port in ports for name in NODES if name != victim]
        self._tell(";".join(f"set server {each} state {state}" for each in servers))

    def _tell(self, command):
        with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(10)
            connection.connect(str(self._control))
            connection.sendall(command.encode() + b"\n")
            with connection.makefile() as answer:
                return answer.read()
