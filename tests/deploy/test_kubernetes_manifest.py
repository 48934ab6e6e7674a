"""The manifests for Kubernetes. `make kubernetes` also has an API server check them."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import yaml

from kvstore.client import Client
from kvstore.key_files import ClusterKeys, new_pair, write_cluster_keys
from kvstore.node.settings import VARIABLES, NodeSettings, load_settings
from tests.deploy.test_container import ENVIRONMENT
from tests.harness.process_cluster import ProcessCluster
from tests.project.tree import ROOT

TEXT = (ROOT / "deploy/kubernetes/assent.yaml").read_text(encoding="utf-8")
OBJECTS = list(yaml.safe_load_all(TEXT))
SERVICE, SET = ({each["kind"]: each for each in OBJECTS}[kind] for kind in ("Service", "StatefulSet"))
POD = SET["spec"]["template"]["spec"]
[NODE] = POD["containers"]
WAIT_SECONDS = 30.0


def environment_of(container: dict[str, Any], pod: str) -> dict[str, str]:
    """What Kubernetes puts there: a value may refer to those before it."""
    found: dict[str, str] = {}
    fields = {"metadata.name": pod, "metadata.namespace": "shop"}
    for each in container["env"]:
        source = each.get("valueFrom")
        value = fields[source["fieldRef"]["fieldPath"]] if source else each["value"]
        found[each["name"]] = re.sub(r"\$\((\w+)\)", lambda name: found[name[1]], value)
    return found


def settings_of(pod: str, directory: Path) -> NodeSettings:
    environment = ENVIRONMENT | environment_of(NODE, pod)
    assert {name for name in environment if name.startswith("ASSENT_")} - {"ASSENT_KEYS"} <= VARIABLES
    environment["ASSENT_NODE_KEYS"] = str(directory / "cluster.key")
    return load_settings({}, environment)


def test_the_pods_are_one_cluster_that_other_namespaces_find(tmp_path: Path) -> None:
    write_cluster_keys(tmp_path / "cluster.key", ClusterKeys(new_pair()))
    pods = [f"{SET['metadata']['name']}-{number}" for number in range(SET["spec"]["replicas"])]
    nodes = [settings_of(pod, tmp_path) for pod in pods]
    assert [node.name for node in nodes] == pods
    assert len({node.cluster_id for node in nodes}) == 1 and list(nodes[0].cluster) == pods
    domain = f"{SET['spec']['serviceName']}.shop.svc"
    assert [node.advertised_client for node in nodes] == [f"tcp://{pod}.{domain}:7001" for pod in pods]


def test_each_port_has_one_number_everywhere(tmp_path: Path) -> None:
    ports = {each["name"]: each["containerPort"] for each in NODE["ports"]}
    assert ports == {each["name"]: each["port"] for each in SERVICE["spec"]["ports"]}
    write_cluster_keys(tmp_path / "cluster.key", ClusterKeys(new_pair()))
    node = settings_of("assent-0", tmp_path)
    for plane in ("peer", "client", "watch", "http"):
        assert str(getattr(node, plane)).endswith(f":{ports[plane]}")
    probes = [NODE[kind]["httpGet"] for kind in ("startupProbe", "livenessProbe", "readinessProbe")]
    assert [probe["port"] for probe in probes] == ["http"] * 3


def test_pods_find_each_other_before_they_are_ready() -> None:
    """Otherwise each would wait for the others for good."""
    assert SERVICE["spec"]["publishNotReadyAddresses"] is True and SERVICE["spec"]["clusterIP"] == "None"
    assert SET["spec"]["podManagementPolicy"] == "Parallel"


def test_nothing_in_a_pod_gives_it_its_place_back_unasked() -> None:
    """The image runs the node and nothing else. The manifest says what a pod without its volume needs."""
    assert not POD.get("initContainers") and not {"command", "args", "lifecycle"} & NODE.keys()
    assert re.search(r"^#   kubectl exec assent-0 -- assent member replace assent-1$", TEXT, re.MULTILINE)


def test_a_pod_that_first_starts_long_after_the_others_votes_without_a_command(tmp_path: Path) -> None:
    cluster = ProcessCluster(tmp_path)
    *first, late = cluster.names
    cluster.names = first
    with cluster, Client(cluster.endpoints, timeout_seconds=WAIT_SECONDS) as client:
        client.put("/a", "1")
        cluster.names = [*first, late]
        cluster.start(late)
        cluster.wait_for("its vote", lambda: votes(cluster, late), WAIT_SECONDS)


def votes(cluster: ProcessCluster, name: str) -> bool:
    status = cluster.status(name) or {}
    return status.get("member") == "voter" and status["applied_index"] > 0 and not status["refused_by"]
