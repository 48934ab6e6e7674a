"""The Compose file and the line of `docker run`, in the stand-in. docker-compose itself reads the file."""

import http.client
import json
import shlex
import shutil
import socket
import subprocess
from contextlib import closing

from tests.chart.engine import Container, Forwarder, stop, wait_long_for
from tests.chart.installation import PAGE, example
from tests.project.tree import ROOT

KNOWN = {
    *("image", "command", "entrypoint", "environment", "hostname", "healthcheck", "networks", "ports"),
    *("read_only", "restart", "tmpfs", "volumes", "cap_drop"),
}
STOP_SECONDS = 10


class Service:
    """One container, as Compose describes it."""

    def __init__(self, engine, name, described):
        assert described.keys() <= KNOWN, described.keys() - KNOWN
        image, network = engine.images[described["image"]], engine.new_network()
        folders = {target: f"{name}.{network.address}.{target[1:]}" for target in (image.volume, "/tmp")}
        folders |= {each["target"]: f"compose.{each['source']}" for each in described.get("volumes", ())}
        mounts = []
        for target, volume in folders.items():
            if not (folder := engine.directory / "volumes" / volume).exists():
                engine.new_volume(volume, image.user)  # as the image has that directory
            mounts.append((str(folder), target, True))
        self.container = Container(
            image=image,
            network=network,
            host=described.get("hostname", "3f4e5d6c7b8a"),
            directory=engine.directory / "pods" / network.address,
            variables=described.get("environment", {}),
            mounts=mounts,
            user=image.user,
            groups=[image.user],
            is_read_only=described.get("read_only", False),
        )
        self._log = engine.logs / f"compose.{name}.log"
        self._process = self.container.start(image.command(None, described["command"]), self._log)
        self._check = (
            described["healthcheck"]["test"][1:] if "healthcheck" in described else image.health_check
        )
        self._forwarders = [self._publish(engine, port) for port in described["ports"]]

    def _publish(self, engine, port):
        assert port["host_ip"] == "127.0.0.1", "other machines would reach an unencrypted cluster"
        listener = engine.outside.inside(socket.create_server, (port["host_ip"], int(port["published"])))
        return Forwarder(
            listener, lambda: socket.create_connection((self.container.network.address, port["target"]), 5)
        )

    def is_healthy(self):
        assert self._process.poll() is None, self._log.read_text()
        return self.container.run(self._check).returncode == 0

    def remove(self):
        code = stop(self._process, STOP_SECONDS)
        for forwarder in self._forwarders:
            forwarder.close()
        self.container.network.remove()
        assert code == 0, f"it has ended with {code}: {self._log}"


class Compose:
    def __init__(self, engine, programs):
        self._engine, self._programs, self._running = engine, programs, {}
        engine.cache_seconds = 0
        engine.addresses_of = self._addresses_of

    def _addresses_of(self, name):
        service = self._running.get(name)
        return [service.container.network.address] if service else []

    def __iter__(self):
        yield self.the_three_commands_of_the_readme
        yield self.assent_etcdctl_and_a_browser_use_the_published_ports
        yield self.a_node_with_a_new_volume_gets_its_place_back
        yield self.the_data_survives_down_and_up
        yield self.one_line_runs_a_single_node

    def _up(self):
        line = example(ROOT / "README.md", "docker compose").splitlines()[0]
        assert line.startswith("docker compose ") and line.endswith(" up --wait")
        words = [self._programs / "docker-compose", *shlex.split(line)[2:-2], "config", "--format", "json"]
        read = subprocess.run(words, cwd=ROOT, env={}, capture_output=True, text=True)
        assert (read.returncode, read.stderr) == (0, ""), read.stderr
        for name, described in json.loads(read.stdout)["services"].items():
            if name not in self._running:
                self._running[name] = Service(self._engine, name, described)
        for name, service in self._running.items():
            wait_long_for(f"the health of {name}", service.is_healthy)

    def _down(self, *names):
        for name in names or list(self._running):
            self._running.pop(name).remove()

    def _type(self, page, words):
        """Types the lines after the first."""
        return self._engine.on_own_machine(" && ".join(example(page, words).splitlines()[1:]))

    def the_three_commands_of_the_readme(self):
        self._up()
        assert self._type(ROOT / "README.md", "docker compose").endswith("\nhello\n")
        return "hello"

    def assent_etcdctl_and_a_browser_use_the_published_ports(self):
        typed = self._engine.on_own_machine
        assert self._type(PAGE, "docker compose").endswith("/greeting\nhello\n")
        assert typed("assent status").count("voter") == 3
        assert "put" in typed("assent watch /greeting --rev 1 --count 1 && assent lock /lock -- true")
        for port in (2379, 22379, 32379):
            assert typed(f"etcdctl --endpoints 127.0.0.1:{port} put /port {port}") == "OK\n"
        session = self._engine.outside.inside(_get, "/api/session")
        assert session["shows_store"] and session["may_edit"], session
        return "put, watch, lock, status and the web UI"

    def a_node_with_a_new_volume_gets_its_place_back(self):
        self._down("n1")
        self._engine.on_own_machine("assent put /meanwhile yes")
        shutil.rmtree(self._engine.directory / "volumes/compose.n1")
        self._up()
        wait_long_for(
            "three voters", lambda: self._engine.on_own_machine("assent member list").count("voter") == 3
        )
        return "without a command"

    def the_data_survives_down_and_up(self):
        self._down()
        self._up()
        assert self._engine.on_own_machine("assent get /meanwhile") == "yes\n"
        self._down()
        return "all addresses have changed"

    def one_line_runs_a_single_node(self):
        words, ports = shlex.split(example(PAGE, "docker run --rm -p"))[3:], []
        while words[0] == "-p":
            ports.append(dict(zip(("host_ip", "published", "target"), words[1].split(":"))))
            del words[:2]
        service = Service(self._engine, "single", {"image": words[0], "command": words[1:], "ports": ports})
        wait_long_for("its health", service.is_healthy)
        assert self._type(PAGE, "docker compose").endswith("/greeting\nhello\n")
        assert "put" in self._engine.on_own_machine("assent watch /greeting --rev 1 --count 1")
        service.remove()
        return "for assent and etcdctl"


def _get(path):
    with closing(http.client.HTTPConnection("127.0.0.1", 7301, timeout=60)) as connection:
        connection.request("GET", path)
        return json.loads(connection.getresponse().read())
