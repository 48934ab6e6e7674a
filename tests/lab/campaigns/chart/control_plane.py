"""The real parts of Kubernetes: API server, controller manager and scheduler, with kubectl and Helm.

They run in the network of the engine, so their ports are free. etcd stores their objects.
"""

import base64
import json
import shlex
import subprocess
import threading

from tests.lab.campaigns.chart.engine import GATEWAY
from tests.lab.campaigns.kubernetes.api_server import TOKEN, ApiServer, Caller, Refused
from tests.unit.project.tree import ROOT

ZONES = {"machine-1": "a", "machine-2": "a", "machine-3": "a", "machine-4": "b", "machine-5": "c"}
COMMAND_SECONDS = 420


class ControlPlane:
    def __init__(self, programs, directory, logs):
        self._programs, self._logs, self._own = programs, logs, threading.local()
        self.server = ApiServer(programs, directory, ["127.0.0.1:2379"])
        self._start("etcd", f"--data-dir={directory}/etcd")
        self.server.start(
            more={
                "bind-address": "0.0.0.0",
                "advertise-address": GATEWAY,
                "authorization-mode": "RBAC",
                "service-cluster-ip-range": "10.96.0.0/24",
                "disable-admission-plugins": "TaintNodesByCondition",
                "event-ttl": "1h",
                "endpoint-reconciler-type": "lease",
                "kubelet-preferred-address-types": "InternalIP",
            }
        )
        self.authority = directory / "certificates/apiserver.crt"
        self.settings = directory / "kubeconfig"
        self.use_namespace("default")
        self.kubectl = (
            f"{self.server.program('kubectl')} --kubeconfig={self.settings} --cache-dir={directory}"
        )
        shared = (f"--kubeconfig={self.settings}", "--leader-elect=false", "--secure-port=0")
        # The stand-in does not report that its machines are well, so nobody may look.
        self._start(
            "kube-controller-manager", *shared, "--controllers=*,-nodelifecycle",
            "--pvclaimbinder-sync-period=1s", f"--root-ca-file={self.authority}",
        )  # fmt: skip
        # The scheduler can miss that a claim got its volume, and would look again only after five minutes.
        self._start("kube-scheduler", *shared, "--pod-max-in-unschedulable-pods-duration=10s")

    def add_machine(self, name, zone, cores=8, pool=""):
        """A machine of a pool takes only the pods that ask for that pool."""
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone, "pool": pool}
        machine = {
            "metadata": {"name": name, "labels": {label: text for label, text in labels.items() if text}},
            "spec": {"taints": [{"key": "pool", "effect": "NoSchedule"}] if pool else []},
            "status": {"allocatable": {"cpu": str(cores), "memory": f"{4 * cores}Gi", "pods": "110"}},
        }
        self.call("POST", "/api/v1/nodes", machine)

    def _start(self, program, *words):
        with (self._logs / f"{program}.log").open("ab") as log:
            subprocess.Popen([self.server.program(program), *words], stdout=log, stderr=log)

    def use_namespace(self, namespace):
        cluster = {
            "server": f"https://{GATEWAY}:{self.server.port}",
            "certificate-authority-data": base64.b64encode(self.authority.read_bytes()).decode(),
        }
        settings = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [
                {"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}
            ],
            "current-context": "test",
        }
        self.settings.touch(0o600)
        self.settings.write_text(json.dumps(settings))

    def call(self, method, path, body=None):
        """Returns None for an object that does not exist. Each thread has a connection of its own."""
        if not hasattr(self._own, "caller"):
            self._own.caller = Caller(self.server)
        try:
            try:
                return self._own.caller.call(method, path, body)
            except OSError:  # the server has closed an idle connection
                return self._own.caller.call(method, path, body)
        except Refused as refused:
            if refused.status != 404:
                raise
        return None

    def all(self, kind, group="api/v1"):
        return self.call("GET", f"/{group}/{kind}")["items"]

    def attempt(self, line, text=""):
        """Runs a command of kubectl or Helm in the repository."""
        program, *words = shlex.split(line)
        variables = {"KUBECONFIG": str(self.settings), "HOME": str(self.server.directory)}
        return subprocess.run(
            [self.server.program(program), *words], cwd=ROOT, env=variables, input=text, text=True,
            capture_output=True, timeout=COMMAND_SECONDS,
        )  # fmt: skip

    def run(self, line, text=""):
        done = self.attempt(line, text)
        assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
        return done.stdout
