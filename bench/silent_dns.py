"""Measures whether puts go on when the name server falls silent and a node dies.

`python -m bench.silent_dns`. Three nodes and their clients know each other by host name. The program runs
itself again in a network and a list of mounts of its own (`unshare`), with its own name server there.

A node is killed: first a follower, then the leader. While it is dead, the name server is silent and answers
in turns, and puts are counted in each turn. Every second pair of turns has the other order. The medians
count. The exit code is 1 if the silence costs more than a tenth of the puts.
"""

import argparse
import asyncio
import os
import shutil
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

from bench.harness import LATEST, Row, data_directory, end_orderly, exit_code, row, say, write_rows
from bench.machine_description import machine
from kvstore.client import AsyncClient
from kvstore.errors import AssentError
from tests.harness.process_cluster import ROOT, ClusterFailed, ProcessCluster

ROUNDS = 3
SECONDS = 15.0  # longer than a look-up takes to give up
CLIENTS = 16
IN_FLIGHT = 16
PUT_RATIO = 0.9
FAILURE_PAUSE_SECONDS = 0.1
INSIDE = "--inside"  # the program runs in its own network
RESOLVER = Path("/etc/resolv.conf")
_TYPE_A = b"\0\1"


class NameServer:
    """Says that every host is this machine, as long as it is not silent. Owned by one run."""

    def __init__(self) -> None:
        self.is_silent = False
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind(("127.0.0.1", 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        while True:
            question, sender = self._socket.recvfrom(512)
            if not self.is_silent:
                self._socket.sendto(answer(question), sender)


def answer(question: bytes) -> bytes:
    """Returns the answer to a question for the address of a host (RFC 1035, section 4)."""
    asked = question[12 : question.index(0, 12) + 5]  # name, type and class
    if asked[-4:-2] != _TYPE_A:
        return question[:2] + bytes.fromhex("8180 0001 0000 0000 0000") + asked
    address = bytes.fromhex("c00c 0001 0001 00000000 0004") + socket.inet_aton("127.0.0.1")
    return question[:2] + bytes.fromhex("8180 0001 0001 0000 0000") + asked + address


class NamedCluster(ProcessCluster):
    """Its nodes are the hosts n1.test, n2.test and so on."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        for endpoints in (self.peer_endpoints, self.client_endpoints, self.watch_endpoints):
            for name, endpoint in endpoints.items():
                endpoints[name] = endpoint.replace("127.0.0.1", f"{name}.test")


class Load:
    """Clients that put as fast as they are answered."""

    def __init__(self) -> None:
        self.acknowledged = 0
        self.failures = 0
        self.goes_on = asyncio.Event()

    async def put_on(self, client: AsyncClient, number: int) -> None:
        while True:
            await self.goes_on.wait()
            try:
                await client.put(f"/load/{number}", bytes(256))
            except AssentError:
                self.failures += 1
                await asyncio.sleep(FAILURE_PAUSE_SECONDS)
            else:
                self.acknowledged += 1

    async def per_second(self, seconds: float) -> float:
        """Returns the puts a second from now on."""
        before, began = self.acknowledged, time.monotonic()
        await asyncio.sleep(seconds)
        return (self.acknowledged - before) / (time.monotonic() - began)


async def measure(cluster: ProcessCluster, names: NameServer, rounds: int, seconds: float) -> list[Row]:
    load, rows = Load(), []
    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(AsyncClient(cluster.endpoints, timeout_seconds=60))
            for _ in range(CLIENTS)
        ]
        await asyncio.gather(*(client.put("/first", "x") for client in clients))
        tasks = [
            asyncio.create_task(load.put_on(client, number))
            for number, client in enumerate(clients * IN_FLIGHT)
        ]
        for role in ("follower", "leader"):
            leader = await asyncio.to_thread(cluster.wait_for_leader)
            victim = next(name for name in cluster.names if (name == leader) == (role == "leader"))
            load.goes_on.set()
            names.is_silent = True
            await asyncio.to_thread(cluster.kill, victim)
            rates: dict[bool, list[float]] = {True: [], False: []}
            for is_silent in ([True, False, False, True] * rounds)[: 2 * rounds]:
                names.is_silent = is_silent
                rates[is_silent].append(await load.per_second(seconds))
            names.is_silent = False
            silent, answering = median(rates[True]), median(rates[False])
            rows.append(
                row(
                    f"puts with silent DNS, {role} dead",
                    silent,
                    "ops/s",
                    peer="with working DNS",
                    peer_value=answering,
                    target=PUT_RATIO,
                )
            )
            say(f"without a {role}: {silent:,.0f} puts a second, and {answering:,.0f} with DNS")
            load.goes_on.clear()  # a busy node would be late with its status
            cluster.start(victim)
            await asyncio.to_thread(cluster.wait_until_caught_up, victim)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    if load.failures:
        raise ClusterFailed(f"{load.failures} puts failed")
    return rows


def run_inside(arguments: Sequence[str]) -> int:
    """Runs this program in its own network, where it is root and may bind the port of a name server."""
    if shutil.which("unshare") is None:
        raise SystemExit("this needs unshare, of util-linux")
    as_root = [] if os.geteuid() == 0 else ["--user", "--map-root-user"]
    command = ["unshare", *as_root, "--mount", "--net", sys.executable, "-m", "bench.silent_dns"]
    return subprocess.run([*command, INSIDE, *arguments], cwd=ROOT).returncode


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.silent_dns")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="of each node that is dead")
    parser.add_argument("--seconds", type=float, default=SECONDS, help="of each measurement")
    parser.add_argument("--directory", type=Path, help="where the data go while it runs (default: temporary)")
    parser.add_argument("--output", type=Path, default=LATEST, help="rows as JSON")
    parser.add_argument(INSIDE, action="store_true", help=argparse.SUPPRESS)
    chosen = parser.parse_args(arguments)
    if not chosen.inside:
        return run_inside(arguments)
    end_orderly()
    with data_directory(chosen.directory) as directory:
        (directory / "resolv.conf").write_text("nameserver 127.0.0.1\n")
        subprocess.run(["mount", "--bind", str(directory / "resolv.conf"), str(RESOLVER)], check=True)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        names = NameServer()
        with NamedCluster(directory / "nodes") as cluster:
            print(machine(directory))
            rows = asyncio.run(measure(cluster, names, chosen.rounds, chosen.seconds))
        subprocess.run(["umount", str(RESOLVER)], check=True)
    write_rows(rows, chosen.output)
    for each in rows:
        print(
            f"{each.name:42} {each.value:8,.0f} {each.unit}  {each.peer_value:8,.0f} {each.peer}  {each.goal}"
        )
    return exit_code(rows)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
