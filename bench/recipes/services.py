"""Three servers of each service on loopback, which sync every write, and one step of each recipe on them."""

import logging
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, Final
from uuid import uuid4

import psutil
lazy import redis
lazy from kazoo.client import KazooClient

from assentd import Client, Counter, Queue, RateLimit, Semaphore
from kvstore.testing.ports import free_ports

Step = Callable[[], object]  # returns a number or a job that no other step may get, or None

ZOOKEEPER_JAR: Final = Path("/usr/share/java/zookeeper.jar")
SLOTS: Final = 4
TTL_SECONDS: Final = 2
VALUE: Final = bytes(100)
_WAIT_SECONDS: Final = 60


def _hold(make: Callable[[], AbstractContextManager[object]]) -> None:
    with make():
        pass


class Service(ABC):
    warm_seconds: ClassVar[float] = 0.5  # of each work, before it is measured
    commands: list[list[str]]

    @abstractmethod
    def connect(self) -> Any:
        """Returns a client. Raises any error while the servers are not ready."""

    @abstractmethod
    def steps(self, client: Any, name: str) -> dict[str, Step]: ...

    @contextmanager
    def running(self) -> Iterator[None]:
        with ExitStack() as stack:
            self._pids: list[int] = []
            for command in self.commands:
                server = stack.enter_context(
                    subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.STDOUT)
                )
                stack.callback(server.kill)
                self._pids.append(server.pid)
            yield

    def connect_when_ready(self) -> Any:
        deadline = time.monotonic() + _WAIT_SECONDS
        while True:
            try:
                return self.connect()
            except Exception:  # each library has its own errors
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.2)

    def processor_seconds(self) -> float:
        return float(sum(sum(psutil.Process(pid).cpu_times()[:2]) for pid in self._pids))


class Assent(Service):
    def __init__(self, folder: Path) -> None:
        clients, peers, watches = ([f"tcp://127.0.0.1:{port}" for port in ports] for ports in _port_rows())
        members = ",".join(f"n{number}={peer}" for number, peer in enumerate(peers))
        self.endpoints = clients
        node = [sys.executable, "-m", "assentd", "node", f"--cluster={members}"]
        self.commands = [
            [
                *node,
                f"--name=n{number}",
                f"--client={client}",
                f"--watch={watch}",
                f"--data-dir={folder}/n{number}",
            ]
            for number, (client, watch) in enumerate(zip(clients, watches))
        ]

    def connect(self) -> Client:
        client = Client(self.endpoints, timeout_seconds=_WAIT_SECONDS)
        client.put("/ready", "", ttl_seconds=TTL_SECONDS)
        return client

    def steps(self, client: Client, name: str) -> dict[str, Step]:
        queue = Queue(client, name)

        def job() -> bytes:
            queue.put(uuid4().bytes)
            with queue.take() as taken:
                return taken.value

        def put() -> None:
            client.put(f"{name}/{uuid4().hex}", VALUE, ttl_seconds=TTL_SECONDS)

        limit = RateLimit(client, name, 1000, 0.001)  # it is never reached, and has the longest value
        return {
            "counter": Counter(client, name).add,
            "queue": job,
            "semaphore": partial(_hold, partial(Semaphore, client, name, SLOTS)),
            "lock": partial(_hold, partial(client.lock, name)),
            "rate limit": partial(_hold, lambda: limit),
            "put with a TTL": put,
        }


class ZooKeeper(Service):
    warm_seconds = 5.0  # for Java's compiler

    def __init__(self, folder: Path) -> None:
        clients, peers, elections = _port_rows()
        self._hosts, self.commands = ",".join(f"127.0.0.1:{port}" for port in clients), []
        members = {
            f"server.{number}": f"127.0.0.1:{peers[number]}:{elections[number]}" for number in range(3)
        }
        for number, port in enumerate(clients):
            (data := folder / f"zookeeper{number}").mkdir()
            (data / "myid").write_text(str(number))
            own = {"dataDir": data, "clientPort": port, "clientPortAddress": "127.0.0.1", "maxClientCnxns": 0}
            settings = {"tickTime": 2000, "initLimit": 10, "syncLimit": 5, "admin.enableServer": "false"}
            lines = (f"{setting}={value}\n" for setting, value in (settings | own | members).items())
            (data / "zoo.cfg").write_text("".join(lines))
            main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
            self.commands.append(["java", "-Xmx512m", "-cp", str(ZOOKEEPER_JAR), main, str(data / "zoo.cfg")])

    def connect(self) -> Any:

        logging.getLogger("kazoo").setLevel(logging.CRITICAL)
        patient = {"max_tries": -1}  # by default, an addition that collides fails
        client = KazooClient(self._hosts, timeout=30, command_retry=patient)
        client.start(_WAIT_SECONDS)
        return client

    def steps(self, client: Any, name: str) -> dict[str, Step]:
        counter, queue = client.Counter(name), client.LockingQueue(name)

        def job() -> object:
            queue.put(uuid4().bytes)
            value = next(filter(None, iter(partial(queue.get, 0.2), b"")))  # a long wait can miss a job
            queue.consume()
            return value

        return {
            "counter": lambda: (counter + 1).post_value,
            "queue": job,
            "semaphore": partial(_hold, partial(client.Semaphore, name, max_leases=SLOTS)),
            "lock": partial(_hold, partial(client.Lock, name)),
        }


class Redis(Service):
    """It has no consensus, so it marks the limit. Each write waits for one of two replicas."""

    def __init__(self, folder: Path) -> None:
        self._port, *others = free_ports(3)
        self.commands = []
        for port in self._port, *others:
            (data := folder / f"redis{port}").mkdir()
            command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--dir", str(data)]
            command += ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
            command += ["--replicaof", "127.0.0.1", str(self._port)] if port in others else []
            self.commands.append(command)

    def connect(self) -> Any:
        client = redis.Redis("127.0.0.1", self._port)
        client.set("ready", "")
        if client.wait(2, 1000) < 2:
            raise ConnectionError("the replicas of Redis do not follow")
        return client

    def steps(self, client: Any, name: str) -> dict[str, Step]:
        def replicated(*commands: tuple[object, ...]) -> None:
            pipeline = client.pipeline(transaction=False)
            for command in *commands, ("WAIT", 1, 1000 * _WAIT_SECONDS):
                pipeline.execute_command(*command)
            pipeline.execute()

        return {
            "rate limit": partial(replicated, ("INCR", name), ("PEXPIRE", name, 1000)),  # a fixed window
            "put with a TTL": lambda: replicated(("SET", f"{name}/{uuid4().hex}", VALUE, "EX", TTL_SECONDS)),
        }


def _port_rows() -> tuple[list[int], list[int], list[int]]:
    ports = list(free_ports(9))
    return ports[:3], ports[3:6], ports[6:]
