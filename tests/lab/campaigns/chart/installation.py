"""One namespace with Assent in it, as its operator and a program that writes there see it."""

import json
import re
import shlex
from itertools import pairwise
from pathlib import Path

import yaml

from tests.lab.campaigns.chart.engine import wait_long_for
from tests.lab.campaigns.chart.services import CACHE_SECONDS
from tests.promises.docs.markdown import ROOT, blocks

PAGE = ROOT / "docs/containers.md"
REFERENCE = ROOT / "docs/reference/chart.md"
UPGRADE = "helm upgrade assent deploy/helm --reuse-values"


def example(page, words):
    """Returns the first block of a page that has these words."""
    return next(block.text for block in blocks(page) if words in block.text)


def writer_pod(image="assent"):
    """The pod of the page, with a program that writes."""
    spec = yaml.safe_load(example(PAGE, "assent-user-shop"))
    spec["securityContext"] |= {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
    spec["terminationGracePeriodSeconds"] = 1  # as process 1, the program ignores SIGTERM
    spec["containers"][0] |= {
        "image": image,
        "command": ["python", "-c", Path(__file__).with_name("writer.py").read_text()],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "writer"}, "spec": spec})


class Installation:
    def __init__(self, engine, plane, machines, namespace):
        self.engine, self.plane, self.machines, self.namespace = engine, plane, machines, namespace
        self.run = plane.run
        self._checked = 0  # lines of the writer
        self.run(f"kubectl create namespace {namespace}")
        self.run(f"kubectl label namespace {namespace} pod-security.kubernetes.io/enforce=restricted")
        plane.use_namespace(namespace)

    def remove(self):
        self.run(f"kubectl delete namespace {self.namespace} --wait=false")
        pods = self.machines.pods
        wait_long_for(
            "the end of its pods",
            lambda: all(pod.is_gone for pod in list(pods.values()) if pod.namespace == self.namespace),
        )

    def pod(self, name):
        return self.machines.pod(self.namespace, name)

    def get(self, what):
        return json.loads(self.run(f"kubectl get {what} --output json"))

    def type(self, lines):
        """Returns what the last line prints. The stand-in does what `kubectl exec` would ask of a kubelet."""
        for line in lines.replace("IMAGE", "assent").strip().splitlines():
            words = shlex.split(line)
            if "exec" in words:
                done = self.pod(words[words.index("exec") + 1]).container.run(words[words.index("--") + 1 :])
                assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
                told = done.stdout
            else:
                told = self.run(line)
        return told

    def assent(self, words):
        return self.type(f"kubectl exec assent-0 -- assent {words}")

    def refusal(self, line):
        """Returns what Helm and its first Job say to a change that must fail."""
        done = self.plane.attempt(line)
        assert done.returncode, f"{line} was not refused"
        job = self.pod("assent-prepare")
        return done.stderr + (job.log.read_text() if job else "")

    def await_voters(self, count):
        """Waits until all pods are new enough and ready, and they are the voters."""
        wanted = [f"assent-{number}" for number in range(count)]

        def is_settled():
            found = self.get("statefulset assent")
            status = found["status"]
            counts = {status.get(each) for each in ("replicas", "availableReplicas", "updatedReplicas")}
            return status.get("observedGeneration") == found["metadata"]["generation"] and counts == {count}

        def voters():
            done = self.pod("assent-0").container.run(["assent", "member", "list", "-w", "simple"])
            return sorted(line.split()[0] for line in done.stdout.splitlines() if "voter" in line.split())

        wait_long_for(f"{count} ready pods", is_settled, 400)
        wait_long_for(f"the voters {wanted}", lambda: voters() == wanted)
        restarted = [pod.name for name in wanted if (pod := self.pod(name)).restarts]
        assert not restarted, f"these nodes have ended by themselves: {restarted}"

    def await_name(self, name):
        """Waits until the name server has forgotten the address of the pod's predecessor."""
        container = self.pod(name).container
        asking = ["getent", "ahostsv4", f"{name}.assent.{self.namespace}.svc"]
        wait_long_for(
            f"the new address of {name}",
            lambda: container.network.address in container.run(asking).stdout.split(),
            2 * CACHE_SECONDS,
        )

    def await_doctor(self):
        def is_content():
            done = self.pod("assent-0").container.run(["assent", "doctor"])
            (self.engine.logs / f"{self.namespace}.doctor.log").write_text(done.stdout + done.stderr)
            return done.returncode == 0

        wait_long_for("a good report of `assent doctor`", is_content)

    def await_job(self, name):
        def ends():
            return {each["type"] for each in self.get(f"job {name}")["status"].get("conditions", ())}

        assert "Complete" in wait_long_for(f"the end of {name}", lambda: ends() & {"Complete", "Failed"}, 400)

    def replace_pods(self, pods, voters):
        uids = {name: self.pod(name).uid for name in pods}
        self.run(f"kubectl delete pod {' '.join(pods)} --wait=false")
        wait_long_for("new pods", lambda: all(self.pod(name).uid != uid for name, uid in uids.items()))
        self.await_voters(voters)

    def lose_all_volumes_and_wait(self):
        """Checks that three nodes without an archive begin no cluster, and say which command does."""
        pods, uids = [f"assent-{number}" for number in range(3)], self.uids()
        self.run("kubectl delete pvc --selector app=assent --wait=false")
        self.run(f"kubectl delete pod {' '.join(pods)} --wait=false")
        wait_long_for("new pods", lambda: not set(uids) & set(self.uids()))
        self.check_that_nodes_wait()

    def check_that_nodes_wait(self):
        def all_ask():
            container = self.pod("assent-0").container
            told = container.run(["assent", "status"]).stderr if container else ""
            return len(set(re.findall(r"(assent-\d) is empty.*assent cluster init", told))) == 3

        wait_long_for("three nodes that hear each other, and name the command", all_ask)
        put = ["assent", "--timeout", "20", "put", "/second", "cluster"]  # longer than a founding takes
        assert self.pod("assent-0").container.run(put).returncode and all_ask()

    def uids(self):
        return [self.pod(f"assent-{number}").uid for number in range(3)]

    # -- the program that writes

    def start_writer(self, image="assent"):
        if earlier := self.pod("writer"):
            earlier.log.unlink()
        self._checked = 0
        self.run("kubectl create --filename -", writer_pod(image))
        wait_long_for("the first write", self.writes)

    def _lines(self):
        pod = self.pod("writer")
        lines = pod.log.read_text().split("\n")[1:-1] if pod and pod.log.exists() else []
        # A client logs each election that it notices. That is a pause, which the times of the writes show.
        return [
            line for line in lines if not line.startswith(("event=cluster_lost", "event=cluster_recovered"))
        ]

    def writes(self):
        """Returns the time of each acknowledged write, by its key."""
        return {
            line.split()[1]: float(line.split()[2]) for line in self._lines() if line.startswith("written")
        }

    def lost_writes(self):
        """Waits until the writer goes on."""
        count = len(self.writes())
        wait_long_for("more writes", lambda: len(self.writes()) > count + 5)
        writes = self.writes()
        stored = {line.partition("\t")[0] for line in self.assent("get --prefix /shop/").splitlines()}
        return {key: time for key, time in writes.items() if key not in stored}

    def check_writes(self):
        """Checks that no write is lost, and that none has failed since the last check."""
        assert not (lost := self.lost_writes()), f"{len(lost)} acknowledged writes are lost: {list(lost)[:5]}"
        lines = self._lines()[max(self._checked - 1, 0) :]
        self._checked += len(lines) - bool(self._checked)
        assert not (others := [line for line in lines if not line.startswith("written")]), others
        pause = max(later - earlier for earlier, later in pairwise(float(line.split()[2]) for line in lines))
        return f"{len(lines)} writes, none lost or failed, at most {pause:.1f} s apart"
