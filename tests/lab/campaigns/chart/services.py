"""The stand-in for the name server and for kube-proxy. It follows the endpoints of the real controllers."""

import random
import socket
import time
from contextlib import suppress

from tests.lab.campaigns.chart.engine import GATEWAY, Forwarder, in_background, ip, keep_doing
from tests.lab.name_server import NameTable

CACHE_SECONDS = 30  # as long as the name server of kubeadm keeps an answer, also "unknown"


class Services:
    def __init__(self, plane):
        self._plane = plane
        self._names, self._ready, self._forwarded = {}, {}, set()

    def start(self):
        asked = socket.socket(type=socket.SOCK_DGRAM)
        asked.bind((GATEWAY, 53))
        in_background(self._serve_names, asked)
        keep_doing(self._follow)

    def _serve_names(self, asked):
        table = NameTable()
        table.addresses = _Cache(lambda name: self._names.get(name, ()))
        while True:
            question, sender = asked.recvfrom(4096)
            with suppress(OSError):
                if answer := table.answer(question):
                    asked.sendto(answer, sender)

    def _follow(self):
        ready, names = {}, {}
        for part in self._plane.all("endpointslices", "apis/discovery.k8s.io/v1"):
            about = part["metadata"]
            name = f"{about['labels']['kubernetes.io/service-name']}.{about['namespace']}.svc.cluster.local"
            for each in part["endpoints"] or ():
                if each["conditions"]["ready"]:
                    ready.setdefault(name, []).extend(each["addresses"])
                    if "hostname" in each:
                        names[f"{each['hostname']}.{name}"] = each["addresses"]
        self._ready = ready
        for service in self._plane.all("services"):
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


class _Cache:
    def __init__(self, addresses_of):
        self._addresses_of, self._kept = addresses_of, {}

    def get(self, name):
        if time.monotonic() >= self._kept.get(name, (0,))[0]:
            self._kept[name] = time.monotonic() + CACHE_SECONDS, self._addresses_of(name)
        return self._kept[name][1]
