"""The chart under a real kubelet with containerd. The control plane and the operator are beside the guest."""

import os
import re
import sys
from pathlib import Path

from tests.harness.waiting import wait_for
from tests.lab.campaigns.chart.control_plane import ControlPlane
from tests.lab.campaigns.chart.services import Services
from tests.lab.campaigns.engines.shell import Shell, block
from tests.lab.campaigns.guest import load
from tests.lab.campaigns.guest.machine import ELECTION_TIMEOUT_MS, HEARTBEAT_INTERVAL_MS, SLOW_SECONDS
from tests.unit.project.tree import ROOT

LIMIT_MIB = 192
KEYS = "default-assent-root.key"  # as the chart's notes name it
VALUES = (
    "voters=1",  # on a busy host, the emulated processor is too slow for three
    "resources.requests.cpu=100m",
    f"resources.requests.memory={LIMIT_MIB}Mi",
    f"resources.limits.memory={LIMIT_MIB}Mi",
    f"settings.election_timeout_ms={ELECTION_TIMEOUT_MS}",
    f"settings.heartbeat_interval_ms={HEARTBEAT_INTERVAL_MS}",
)
VOLUME = """
apiVersion: v1
kind: PersistentVolume
metadata: {name: data}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /volume}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}
"""


class Kubelet:
    def __init__(self, guest, programs):
        self._guest, here = guest, Path.cwd()
        self._plane = ControlPlane(programs, here / "plane", here / "logs")
        Services(self._plane).start()
        path = f"{Path(sys.executable).parent}:{programs}:{os.defpath}"
        variables = [f"PATH={path}", f"HOME={here}", f"KUBECONFIG={self._plane.settings}"]
        self._desk = Shell("the workstation", ["env", "-i", *variables])

    def __iter__(self):
        yield self.the_guest_joins_kubernetes
        yield self.helm_installs_the_chart
        yield self.the_commands_of_the_notes
        yield self.the_power_fails_amid_writes
        yield self.the_pod_stays_below_its_limit

    def the_guest_joins_kubernetes(self):
        self._guest.write("/etc/kubeconfig", self._plane.settings.read_text())
        self._guest.run("mkdir /volume; systemctl enable --now kubelet; sync")
        self._plane.run("kubectl apply --filename -", VOLUME)
        self._plane.run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
        [machine] = wait_for(lambda: self._plane.all("nodes"), "the kubelet", seconds=SLOW_SECONDS)
        return "kubelet {kubeletVersion}, {containerRuntimeVersion}".format(**machine["status"]["nodeInfo"])

    def helm_installs_the_chart(self):
        line = block("docs/containers.md", "helm install").strip().replace("IMAGE", "localhost/assent:1")
        self._desk.run(f"(cd '{ROOT}'; {line} --timeout {SLOW_SECONDS}s --set {','.join(VALUES)})")
        return f"ready at {self._await_pod(restarts=0)}"

    def the_commands_of_the_notes(self):
        desk = self._desk
        notes = re.sub(
            r"assent (?=put|status|--keys)", "assent --timeout 120 ", desk.run("helm get notes assent")
        )
        put, status, fetch, forward, get = re.findall(r"(?m)^  (\S.*)$", notes)
        assert "leader" in desk.run(f"{put}\n{status}")
        desk.run(f"{fetch}\n> logs/forward.log {forward}")
        desk.wait_until("grep Forwarding logs/forward.log")
        assert desk.run(get) == "hello\n"
        return "through `kubectl exec` and `kubectl port-forward`"

    def the_power_fails_amid_writes(self):
        with load.connect(KEYS, self._await_pod(restarts=0)) as client:
            written = load.lose_power_amid_writes(self._guest, client)
        self._guest.boot()
        address = self._await_pod(restarts=1)
        with load.connect(KEYS, address) as client:
            return f"ready at {address}, and {load.check_writes(client, written)}"

    def the_pod_stays_below_its_limit(self):
        with load.connect(KEYS, self._await_pod(restarts=1)) as client:
            told = load.fill(client, LIMIT_MIB)
        self._guest.assert_that_nothing_was_killed()
        self._await_pod(restarts=1)
        return f"{told}, and a list works"

    def _await_pod(self, restarts):
        """Returns the node's address once it is ready, after exactly this many restarts."""

        def address():
            pod = self._plane.call("GET", "/api/v1/namespaces/default/pods/assent-0")["status"]
            [node] = pod["containerStatuses"]
            assert node["restartCount"] <= restarts, f"the node has ended: {node}"
            return node["ready"] and node["restartCount"] == restarts and pod["podIP"]

        return wait_for(address, lambda: self._plane.run("kubectl get pods,events"), seconds=SLOW_SECONDS)
