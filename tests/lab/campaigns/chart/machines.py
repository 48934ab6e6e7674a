"""The stand-in for the machines of Kubernetes: makes volumes, and runs the pods that the scheduler places."""

import socket

from tests.lab.campaigns.chart.engine import Forwarder, in_background, keep_doing, or_end
from tests.lab.campaigns.chart.pods import Pod


class Machines:
    def __init__(self, engine, plane):
        self._engine, self._plane = engine, plane
        self.pods = {}  # by their uid, also those that are gone
        self._volumes = set()
        keep_doing(self._follow_claims, self._follow_pods)

    def pod(self, namespace, name):
        """Returns the newest pod whose name begins so, or None."""
        pods = [
            pod
            for pod in list(self.pods.values())
            if pod.namespace == namespace and pod.name.startswith(name)
        ]
        return pods[-1] if pods else None

    def _follow_claims(self):
        for claim in self._plane.all("persistentvolumeclaims"):
            about = claim["metadata"]
            if (name := f"pvc-{about['uid']}") not in self._volumes:
                self._volumes.add(name)
                folder = self._engine.new_volume(name)
                (folder / "lost+found").mkdir(0o700)
                spec = {
                    "capacity": claim["spec"]["resources"]["requests"],
                    "accessModes": claim["spec"]["accessModes"],
                    "claimRef": {key: about[key] for key in ("namespace", "name", "uid")},
                    "hostPath": {"path": str(folder)},
                }
                self._plane.call(
                    "POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec}
                )

    def _follow_pods(self):
        listed = {
            pod["metadata"]["uid"]: pod for pod in self._plane.all("pods") if pod["spec"].get("nodeName")
        }
        for uid in listed.keys() - self.pods.keys():
            self.pods[uid] = Pod(listed[uid], self._engine, self._plane)
            in_background(or_end, self.pods[uid].live)
        for uid, pod in self.pods.items():
            if uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]:
                pod.is_deleted.set()

    def port_forward(self, pod, port):
        """As kubectl does it: from the user's machine to the loopback address of one pod."""
        listener = self._engine.outside.inside(socket.create_server, ("127.0.0.1", port))
        network = pod.container.network
        return Forwarder(listener, lambda: network.inside(socket.create_connection, ("127.0.0.1", port)))
