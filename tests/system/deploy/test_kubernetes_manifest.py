"""The chart, the manifests and the Compose file, without Helm. `make campaign NAME=chart` runs them."""

import json
import re
from pathlib import Path
from typing import Any

import click
import pytest
import yaml

from kvstore.cli import cli
from kvstore.cli.admin.kubernetes import KEY_FILE
from kvstore.node.config.settings import SETTING_NAMES, VARIABLES, NodeSettings, load_settings
from kvstore.system.key_files import ClusterKeys, new_pair, write_cluster_keys
from tests.lab.campaigns.chart import manifests
from tests.system.deploy.dockerfile import ENVIRONMENT
from tests.unit.project.tree import ROOT

OBJECTS = list(yaml.safe_load_all((manifests.PLAIN / "assent.yaml").read_text(encoding="utf-8")))
NAMED = {(each["kind"], each["metadata"]["name"]): each for each in OBJECTS}
SERVICE, SET = NAMED["Service", "assent"], NAMED["StatefulSet", "assent"]
[NODE] = SET["spec"]["template"]["spec"]["containers"]
SCHEMA = json.loads((manifests.CHART / "values.schema.json").read_text(encoding="utf-8"))
COMPOSE = yaml.safe_load((ROOT / "deploy/compose.yaml").read_text(encoding="utf-8"))["services"]


def environment_of(container: dict[str, Any], pod: str) -> dict[str, str]:
    """What Kubernetes puts there: a value may refer to those before it."""
    found: dict[str, str] = {}
    for each in container["env"]:
        match each.get("valueFrom"):
            case {"fieldRef": {"fieldPath": path}}:
                value = {"metadata.name": pod, "metadata.namespace": "shop"}[path]
            case {"configMapKeyRef": {"name": name, "key": key}}:
                value = NAMED["ConfigMap", name]["data"][key]
            case {"secretKeyRef": {"optional": True}}:
                continue
            case _:
                value = each["value"]
        found[each["name"]] = re.sub(r"\$\((\w+)\)", lambda name: found[name[1]], value)
    return found


def settings_of(pod: str, directory: Path, **given: object) -> NodeSettings:
    write_cluster_keys(directory / "cluster.key", ClusterKeys(new_pair()), overwrite=True)
    keys = {"ASSENT_NODE_KEYS": str(directory / "cluster.key")}
    return load_settings(given, ENVIRONMENT | environment_of(NODE, pod) | keys)


def parse(words: list[str]) -> dict[str, Any]:
    command: Any = cli
    while isinstance(command, click.Group):
        command, words = command.get_command(click.Context(cli), words[0]), words[1:]
    return command.make_context("assent", words).params


def is_taken(words: list[str]) -> bool:
    try:
        parse(words)
    except click.BadParameter:
        return False
    return True


@pytest.mark.parametrize("name", manifests.FILES)
def test_a_manifest_is_made_from_the_present_chart(name: str) -> None:
    lines = (manifests.PLAIN / name).read_text(encoding="utf-8").splitlines()
    assert manifests.origin() in lines, "run `make manifests`"


def test_the_chart_has_the_present_alert_rules() -> None:
    copy = manifests.CHART / "files/alerts.yml"
    assert copy.read_bytes() == manifests.RULES.read_bytes(), f"copy {manifests.RULES} to {copy}"


def test_the_chart_has_the_version_of_the_program() -> None:
    chart = yaml.safe_load((manifests.CHART / "Chart.yaml").read_text(encoding="utf-8"))
    assert f"\nversion = {chart['appVersion']}\n" in (ROOT / "setup.cfg").read_text(encoding="utf-8")
    assert chart["appVersion"].startswith(chart["version"].partition("-")[0])


def test_the_schema_knows_each_value_and_no_other() -> None:
    def compare(values: dict[str, Any], schema: dict[str, Any]) -> None:
        assert schema["additionalProperties"] is False
        assert values.keys() == schema["properties"].keys() - ({"global", "enabled"} - values.keys())
        for name, inner in schema["properties"].items():
            if "properties" in inner and name != "settings":
                compare(values[name], inner)

    compare(yaml.safe_load((manifests.CHART / "values.yaml").read_text(encoding="utf-8")), SCHEMA)


def test_the_schema_requires_no_value_that_0_4_lacks() -> None:
    """An upgrade with --reuse-values has the defaults of the chart that is installed."""
    new = {"fullnameOverride", "podLabels", "podSecurityContext", "affinity", "jobs", "networkPolicy"}
    new |= {"extraVolumes", "extraVolumeMounts"}
    assert SCHEMA["properties"].keys() - set(SCHEMA["required"]) >= new


@pytest.mark.parametrize("name", ["archive.yaml", "backup.yaml"])
def test_a_pod_for_backups_has_only_the_key_that_the_jobs_make_for_it(name: str) -> None:
    *_, deployment = yaml.safe_load_all((manifests.PLAIN / name).read_text(encoding="utf-8"))
    pod = deployment["spec"]["template"]["spec"]
    secrets = {each["secret"]["secretName"]: each["secret"] for each in pod["volumes"] if "secret" in each}
    assert secrets.keys() <= {"assent-backup", "assent-encryption"}
    assert secrets["assent-backup"]["items"] == [{"key": KEY_FILE, "path": KEY_FILE}]
    assert environment_of(pod["containers"][0], name)["ASSENT_KEYS"] == f"/keys/{KEY_FILE}"


def test_nodes_avoid_each_other_by_terms_that_need_no_zone() -> None:
    pod = SET["spec"]["template"]["spec"]
    machine, zone = pod["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    assert machine["podAffinityTerm"]["topologyKey"] == "kubernetes.io/hostname"
    assert machine["weight"] > zone["weight"] and "topologySpreadConstraints" not in pod


def test_pods_without_a_leader_block_no_drain() -> None:
    assert NAMED["PodDisruptionBudget", "assent"]["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow"


def test_each_object_of_the_chart_names_its_namespace_and_no_plain_one_does() -> None:
    for file in (manifests.CHART / "templates").glob("*.yaml"):
        text = file.read_text(encoding="utf-8")
        assert len(re.findall(r"(?m)^kind:", text)) == len(
            re.findall(r"\n  name: .*\n  namespace:", text)
        ) - (
            file.name == "jobs.yaml"  # the subject of its RoleBinding
        )
    assert not any("namespace" in each["metadata"] for each in OBJECTS)


def test_each_setting_is_checked_by_the_schema_or_decided_by_the_chart() -> None:
    """A node ignores a variable that it does not know, so nothing else would notice a mistyped name."""
    schema = SCHEMA["properties"]["settings"]
    helpers = (manifests.CHART / "templates/_helpers.tpl").read_text(encoding="utf-8")
    [line] = re.findall(r"\$own := .*", helpers)
    decided = re.findall(r'"(\w+)"', line)
    assert schema["additionalProperties"] is False
    assert re.findall(r"\w+", " ".join(schema["patternProperties"])) == decided
    assert sorted([*schema["properties"], *decided]) == sorted(SETTING_NAMES)


def test_a_node_starts_with_the_extreme_settings_of_the_schema(tmp_path: Path) -> None:
    rules = SCHEMA["properties"]["settings"]["properties"]
    for bound in ("minimum", "maximum"):
        given = {name: rule[bound] for name, rule in rules.items() if bound in rule}
        settings = settings_of("assent-0", tmp_path, **given)
        assert {name: getattr(settings, name) for name in given} == given


@pytest.mark.parametrize("every", ["30m", "1d", "1h30m", "1.5h", "0s", "1w", "500ms"])
def test_the_schema_takes_the_times_that_the_backup_takes(every: str) -> None:
    pattern = SCHEMA["properties"]["backups"]["properties"]["every"]["pattern"]
    assert bool(re.search(pattern, every)) == is_taken(["snapshot", "schedule", "s3://b/a", "--every", every])


@pytest.mark.parametrize("rest", ["b", "b/", "b/a/c.snap", "/a", "b//a", "b/a?region=x", "key@b/a"])
def test_the_schema_takes_the_addresses_that_the_archiver_takes(rest: str) -> None:
    pattern, address = SCHEMA["definitions"]["address"]["pattern"], f"s3://{rest}"
    assert bool(re.search(pattern, address)) == is_taken(["snapshot", "schedule", address])


def test_the_notes_overwrite_no_key_file_of_another_cluster() -> None:
    notes = (manifests.CHART / "templates/NOTES.txt").read_text(encoding="utf-8")
    assert not re.search(r"> *(root|cluster)\.key", notes)


def test_each_variable_of_a_node_in_the_chart_is_a_setting() -> None:
    text = (manifests.CHART / "templates/_node.tpl").read_text(encoding="utf-8")
    assert set(re.findall(r"ASSENT_\w+", text)) - VARIABLES == {"ASSENT_KEYS"}


def test_all_pods_are_the_founders_and_find_each_other_by_their_service(tmp_path: Path) -> None:
    pods = tuple(f"assent-{number}" for number in range(SET["spec"]["replicas"]))
    for pod in pods:
        node = settings_of(pod, tmp_path)
        assert (node.name, node.founders) == (pod, pods)
        assert node.seeds == (f"tcp://{SET['spec']['serviceName']}.shop.svc:7101",)


def test_each_port_has_one_number_everywhere(tmp_path: Path) -> None:
    ports = {each["name"]: each["containerPort"] for each in NODE["ports"]}
    assert ports == {each["name"]: each["port"] for each in SERVICE["spec"]["ports"]}
    node = settings_of("assent-0", tmp_path)
    for plane in ("peer", "client", "watch", "http"):
        assert str(getattr(node, plane)).endswith(f":{ports[plane]}")
    probes = [NODE[kind]["httpGet"] for kind in ("startupProbe", "livenessProbe", "readinessProbe")]
    assert [probe["port"] for probe in probes] == ["http"] * 3


def test_pods_find_each_other_before_they_are_ready() -> None:
    """Otherwise each would wait for the others for good."""
    assert SERVICE["spec"]["publishNotReadyAddresses"] is True and SERVICE["spec"]["clusterIP"] == "None"
    assert SET["spec"]["podManagementPolicy"] == "Parallel"


def test_what_kubernetes_cannot_change_is_as_in_the_manifest_of_0_3() -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}
    added = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
    }  # Kubernetes adds these where they are missing
    assert SET["spec"]["volumeClaimTemplates"] == [added | {"metadata": {"name": "data"}, "spec": claim}]
    assert SET["spec"]["selector"] == {"matchLabels": {"app": "assent"}}
    assert SET["spec"]["serviceName"] == "assent"


@pytest.mark.parametrize("job", ["assent-prepare", "assent-finish"])
def test_a_job_runs_a_command_that_exists(job: str) -> None:
    [container] = NAMED["Job", job]["spec"]["template"]["spec"]["containers"]
    given = parse(container["args"])
    assert (given["name"], given["voters"], given["secret"]) == ("assent", 3, "assent-keys")
    assert given["backup_secret"] == "assent-backup"


def test_the_services_of_compose_are_one_cluster_at_ports_of_loopback() -> None:
    nodes = {name: each for name, each in COMPOSE.items() if "command" not in each}
    for name, node in nodes.items():
        settings = load_settings({"name": node["hostname"]}, ENVIRONMENT | node["environment"])
        assert settings.name == name and settings.seeds == tuple(f"tcp://{each}:7101" for each in nodes)
    assert parse(COMPOSE["web"]["command"])["published"]
    assert all(port.startswith("127.0.0.1:") for each in COMPOSE.values() for port in each["ports"])
