"""The stand-in for a kubelet: runs one pod as its description says, and reports how it is.

It refuses a description with a field that it would ignore. It does not enforce resources or seccomp.
"""

import base64
import http.client
import os
import re
import shutil
import threading
import time
from contextlib import closing, suppress
from datetime import UTC, datetime

from tests.lab.campaigns.chart.engine import GATEWAY, Container, in_background, stop
from tests.lab.campaigns.kubernetes.api_server import Refused

KNOWN = {
    *("name", "image", "imagePullPolicy", "command", "args", "env", "envFrom", "ports", "resources"),
    *("volumeMounts", "securityContext", "startupProbe", "livenessProbe", "readinessProbe"),
    *("terminationMessagePath", "terminationMessagePolicy"),
}
RESTART_SECONDS = 10


class Missing(Exception):
    """The pod waits for an image, a secret or the like."""


def expanded(text, variables):
    """Replaces $(NAME) and $$ as Kubernetes does."""
    return re.sub(
        r"\$\$|\$\((\w+)\)", lambda found: variables.get(found[1], found[0]) if found[1] else "$", text
    )


class Pod:
    def __init__(self, described, engine, plane):
        self._engine, self._plane, self._described = engine, plane, described
        self._spec, about = described["spec"], described["metadata"]
        [self._own] = self._spec["containers"]
        assert self._own.keys() <= KNOWN and "initContainers" not in self._spec, self._own.keys() - KNOWN
        self.name, self.namespace, self.uid = about["name"], about["namespace"], about["uid"]
        self._objects = f"/api/v1/namespaces/{self.namespace}"
        self.log = engine.logs / f"{self.namespace}.{self.name}.log"
        self.container, self.restarts, self.is_gone = None, 0, False
        self.is_deleted = threading.Event()
        self._is_ready, self._since = False, _now()

    def live(self):
        """Returns when the pod is deleted."""
        while self.container is None and not self.is_deleted.is_set():
            try:
                self.container = self._container()
            except Missing:
                self.is_deleted.wait(1)
        phase = "Failed"
        if self.container is not None:
            phase = self._run()
            self.container.network.remove()
        self._report(phase)
        self.is_deleted.wait()
        with suppress(Refused):  # another pod has its name by now
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
            self._plane.call("DELETE", f"{self._objects}/pods/{self.name}", options)
        self.is_gone = True

    def _run(self):
        container = self.container
        words = container.image.command(self._own.get("command"), self._own.get("args"))
        command = [expanded(word, container.variables) for word in words]
        while True:
            self._note(f"starts at {container.network.address} with {self._own['image']}")
            process = container.start(command, self.log)
            self._report("Running", is_ready="readinessProbe" not in self._own)
            is_stuck = threading.Event()
            in_background(self._probe, process, is_stuck)
            while process.poll() is None and not (self.is_deleted.wait(0.1) or is_stuck.is_set()):
                pass
            code = stop(process, self._spec["terminationGracePeriodSeconds"])
            self._note(f"ends with {code}")
            if self.is_deleted.is_set() or self._spec["restartPolicy"] == "Never":
                return "Failed" if code else "Succeeded"
            self.restarts += 1
            self._report("Running")
            if self.is_deleted.wait(RESTART_SECONDS):
                return "Failed"

    def _note(self, text):
        with self.log.open("a") as log:
            log.write(f"--- {_now()} the container {text}\n")

    # -- probes and status

    def _probe(self, process, is_stuck):
        def verdicts(kind):
            """Yields True at each success, and False at each failure from the threshold on."""
            probe, failures = self._own.get(kind), 0
            while probe and process.poll() is None:
                failures = 0 if self._answers(probe) else failures + 1
                if process.poll() is None and not 0 < failures < probe["failureThreshold"]:
                    yield not failures
                time.sleep(probe["periodSeconds"])

        def follow_readiness():
            for is_ready in verdicts("readinessProbe"):
                if is_ready != self._is_ready:
                    self._report("Running", is_ready=is_ready)

        if next(verdicts("startupProbe"), True):
            in_background(follow_readiness)
            if all(verdicts("livenessProbe")):
                return
        self._note("has failed a probe")
        is_stuck.set()

    def _answers(self, probe):
        asked = probe["httpGet"]
        [port] = [each["containerPort"] for each in self._own["ports"] if each["name"] == asked["port"]]
        connection = http.client.HTTPConnection(self.container.network.address, port, probe["timeoutSeconds"])
        with suppress(OSError, http.client.HTTPException), closing(connection):
            connection.request("GET", asked["path"])
            return connection.getresponse().status < 400
        return False

    def _report(self, phase, *, is_ready=False):
        if is_ready != self._is_ready:
            self._is_ready, self._since = is_ready, _now()
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": self._since}
        status = {"phase": phase, "conditions": [condition]}
        if self.container is not None:
            address = self.container.network.address
            status |= {"podIP": address, "podIPs": [{"ip": address}]}
        path = f"{self._objects}/pods/{self.name}"
        while (pod := self._plane.call("GET", path)) and pod["metadata"]["uid"] == self.uid:
            if pod["status"]["phase"] in ("Succeeded", "Failed"):
                return
            try:
                self._plane.call("PUT", f"{path}/status", pod | {"status": pod["status"] | status})
                return
            except Refused as refused:
                if refused.status != 409:
                    raise

    # -- what the container finds

    def _container(self):
        image = self._engine.images.get(self._own["image"])
        if image is None:
            raise Missing
        variables = self._variables()
        files = {volume["name"]: self._files(volume) for volume in self._spec.get("volumes", ())}
        security = self._spec["securityContext"]
        folders = {each["name"]: self._folder(each, files[each["name"]]) for each in self._spec["volumes"]}
        mounts = [
            (
                str(_sub_path(folders[each["name"]], each.get("subPath", ""))),
                each["mountPath"],
                not each.get("readOnly") and files[each["name"]] is None,
            )
            for each in self._own["volumeMounts"]
        ]
        return Container(
            image=image,
            network=self._engine.new_network(),
            host=self.name,
            directory=self._engine.directory / "pods" / self.uid,
            variables=variables,
            mounts=mounts,
            user=security["runAsUser"],
            groups=[security["runAsGroup"], security["fsGroup"]],
            is_read_only=self._own["securityContext"].get("readOnlyRootFilesystem", False),
            search=[f"{self.namespace}.svc.cluster.local", "svc.cluster.local", "cluster.local"],
        )

    def _data(self, kind, name, is_optional=False):
        found = self._plane.call("GET", f"{self._objects}/{kind}/{name}")
        if found is None and not is_optional:
            raise Missing
        decode = base64.b64decode if kind == "secrets" else str.encode
        return {key: decode(text) for key, text in (found or {}).get("data", {}).items()}

    def _variables(self):
        found = {"KUBERNETES_SERVICE_HOST": GATEWAY, "KUBERNETES_SERVICE_PORT": str(self._plane.server.port)}
        for each in self._own.get("envFrom", ()):
            data = self._data("secrets", each["secretRef"]["name"], each["secretRef"].get("optional"))
            found |= {name: value.decode() for name, value in data.items()}
        for each in self._own.get("env", ()):
            match each.get("valueFrom"):
                case None:
                    value = expanded(each.get("value", ""), found)
                case {"fieldRef": {"fieldPath": path}}:
                    value = self._described["metadata"][path.removeprefix("metadata.")]
                case {"secretKeyRef": source}:
                    data = self._data("secrets", source["name"], source["optional"])
                    if source["key"] not in data:
                        continue
                    value = data[source["key"]].decode()
                case source:
                    source = source["configMapKeyRef"]
                    value = self._data("configmaps", source["name"])[source["key"]].decode()
            found[each["name"]] = value
        return found

    def _files(self, volume):
        """Returns None for a volume that the pod fills itself."""
        if secret := volume.get("secret"):
            data = self._data("secrets", secret["secretName"], secret.get("optional"))
            paths = {each["key"]: each["path"] for each in secret.get("items", ())} or {
                key: key for key in data
            }
            if paths.keys() - data.keys():
                raise Missing
            return {path: data[key] for key, path in paths.items()}
        if "projected" in volume:  # the admission of service accounts has added it
            path = f"{self._objects}/serviceaccounts/{self._spec['serviceAccountName']}/token"
            token = self._plane.call("POST", path, {"spec": {}})
            if token is None:
                raise Missing
            own = {"token": token["status"]["token"].encode(), "namespace": self.namespace.encode()}
            return self._data("configmaps", "kube-root-ca.crt") | own
        assert volume.keys() & {"emptyDir", "persistentVolumeClaim"}, volume
        return None

    def _folder(self, volume, files):
        """Root owns each volume, and the pod may use it through its fsGroup."""
        group = self._spec["securityContext"]["fsGroup"]
        if claim := volume.get("persistentVolumeClaim"):
            claim = self._plane.call("GET", f"{self._objects}/persistentvolumeclaims/{claim['claimName']}")
            folder = self._engine.directory / "volumes" / claim["spec"]["volumeName"]
        else:
            folder = self._engine.new_volume(f"{self.uid}.{volume['name']}")
        self._write(folder, volume, files or {})
        shutil.chown(folder, 0, group)
        folder.chmod(0o2775)
        return folder

    def _write(self, folder, volume, files):
        for name, content in files.items():
            (folder / "..data").mkdir(exist_ok=True)
            (next_file := folder / "..next").write_bytes(content)
            next_file.chmod(volume.get("secret", {}).get("defaultMode", 0o644) | 0o440)
            shutil.chown(next_file, 0, self._spec["securityContext"]["fsGroup"])
            next_file.rename(folder / "..data" / name)
            if not (folder / name).is_symlink():
                os.symlink(f"..data/{name}", folder / name)

    def renew_secrets(self):
        """A kubelet does this by itself, within about a minute."""
        for volume in self._spec["volumes"]:
            if "secret" in volume:
                folder = self._engine.directory / "volumes" / f"{self.uid}.{volume['name']}"
                self._write(folder, volume, self._files(volume))


def _sub_path(folder, name):
    """A kubelet makes a missing directory, with the mode of its volume."""
    (folder / name).mkdir(exist_ok=True)
    shutil.copymode(folder, folder / name)
    return folder / name


def _now():
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
