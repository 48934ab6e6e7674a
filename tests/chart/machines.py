"""The stand-in for all that runs on the machines of Kubernetes: pods, volumes, names and Services.

It follows what the real controllers decide: the scheduler's places, and the endpoints of each Service.
"""

import os
import random
import socket
import time
import traceback

from tests.chart.engine import Forwarder, in_background, ip
from tests.chart.pods import Pod

CACHE_SECONDS = 30  # as long as the name server of kubeadm keeps an answer


def _or_end(function):
    """A defect of the stand-in must not look like one of the product."""
    try:
        function()
    except Exception:
        traceback.print_exc()
        os._exit(2)


class Machines:
    def __init__(self, engine, plane):
        self._engine, self._plane = engine, plane
        self.pods = {}  # by their uid, also those that are gone
        self._names, self._ready, self._forwarded, self._volumes = {}, {}, set(), set()
        engine.addresses_of = lambda name: self._names.get(name, ())
        engine.cache_seconds = CACHE_SECONDS
        in_background(_or_end, self._follow)

    def pod(self, namespace, name):
        """Returns the newest pod whose name begins so, or None."""
        pods = [
            pod
            for pod in list(self.pods.values())
            if pod.namespace == namespace and pod.name.startswith(name)
        ]
        return pods[-1] if pods else None

    def _all(self, kind, group="api/v1"):
        return self._plane.call("GET", f"/{group}/{kind}")["items"]

    def _follow(self):
        while True:
            self._follow_claims()
            self._follow_pods()
            self._follow_services()
            time.sleep(0.5)

    def _follow_claims(self):
        for claim in self._all("persistentvolumeclaims"):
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
        listed = {pod["metadata"]["uid"]: pod for pod in self._all("pods") if pod["spec"].get("nodeName")}
        for uid in listed.keys() - self.pods.keys():
            self.pods[uid] = Pod(listed[uid], self._engine, self._plane)
            in_background(_or_end, self.pods[uid].live)
        for uid, pod in self.pods.items():
            if uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]:
                pod.is_deleted.set()

    def _follow_services(self):
        ready, names = {}, {}
        for part in self._all("endpointslices", "apis/discovery.k8s.io/v1"):
            about = part["metadata"]
            name = f"{about['labels']['kubernetes.io/service-name']}.{about['namespace']}.svc.cluster.local"
            for each in part["endpoints"] or ():
                if each["conditions"]["ready"]:
                    ready.setdefault(name, []).extend(each["addresses"])
                    if "hostname" in each:
                        names[f"{each['hostname']}.{name}"] = each["addresses"]
        self._ready = ready
        for service in self._all("services"):
            about, address = service["metadata"], service["spec"]["clusterIP"]
            name = f"{about['name']}.{about['namespace']}.svc.cluster.local"
            names[name] = ready.get(name, ()) if address == "None" else [address]
            for port in service["spec"]["ports"] if address != "None" else ():
                self._forward(name, address, port["port"], port["targetPort"])
        self._names = names

    def _forward(self, name, address, port, target):
        def connect():
            if not (addresses := self._ready.get(name)):
                raise ConnectionRefusedError
            return socket.create_connection((random.choice(addresses), target), 5)

        if (address, port) not in self._forwarded:
            self._forwarded.add((address, port))
            ip(f"address replace {address}/32 dev lo")
            Forwarder(socket.create_server((address, port)), connect)

    def port_forward(self, pod, port):
        """As kubectl does it: from the user's machine to the loopback address of one pod."""
        listener = self._engine.outside.inside(socket.create_server, ("127.0.0.1", port))
        network = pod.container.network
        return Forwarder(listener, lambda: network.inside(socket.create_connection, ("127.0.0.1", port)))
