"""The values for OpenShift, meshes and networks. The API server checks the objects, and nothing runs."""

import json
import re
from functools import partial, update_wrapper

import yaml

from tests.lab.campaigns.chart.installation import REFERENCE, example

ALL_PODS = {
    "web": {"enabled": True, "host": "example.com", "proxyNetworks": ["fd00::/64"]},
    "archive": {"address": "s3://backups/assent"},
    "backups": {"enabled": True},
    "users": {"shop": {}},
}


def rendered(own, given):
    """Returns the objects by kind and name."""
    text = own.run("helm template assent deploy/helm --values -", json.dumps(ALL_PODS | given))
    own.run("kubectl create --dry-run=server --validate=strict --warnings-as-errors -f -", text)
    return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(text) if each}


def pods_of(own, given):
    specs = {
        re.sub(r"(?<=-users)-.*", "", name): each["spec"]
        for (_, name), each in rendered(own, given).items()
        if "template" in each.get("spec", ())
    }
    assert len(specs) == 7, list(specs)
    return {name: spec["template"] for name, spec in specs.items()}


def openshift_may_choose_the_ids(own):
    for pod in pods_of(own, yaml.safe_load(example(REFERENCE, "podSecurityContext"))).values():
        assert pod["spec"]["securityContext"].keys() == {
            "runAsNonRoot",
            "fsGroupChangePolicy",
            "seccompProfile",
        }
    return "in all pods"


def only_the_jobs_stay_out_of_a_mesh(own):
    given = yaml.safe_load(example(REFERENCE, "sidecar.istio.io")) | {"podAnnotations": {"a": "b"}}
    for name, pod in pods_of(own, given).items():
        is_job, about = name in ("assent-prepare", "assent-users", "assent-finish"), pod["metadata"]
        assert about["labels"] == {"app": name, "sidecar.istio.io/inject": str(not is_job).lower()}
        assert about["annotations"] == {"a": "b"} | (given["jobs"]["podAnnotations"] if is_job else {})
    return "by labels and annotations"


def further_volumes_are_mounted(own):
    given = yaml.safe_load(example(REFERENCE, "extraVolumes"))
    having = [
        name
        for name, pod in pods_of(own, given).items()
        if pod["spec"]["volumes"][-1:] == given["extraVolumes"]
        and pod["spec"]["containers"][0]["volumeMounts"][-1:] == given["extraVolumeMounts"]
    ]
    assert sorted(having) == ["assent", "assent-archive", "assent-backup", "assent-web"]
    return ", ".join(having)


def an_affinity_adds_to_the_spread(own):
    term = {"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "blue"}}}
    fast = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "ssd", "operator": "Exists"}]}]}
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    affinity = {"nodeAffinity": {required: fast}, "podAntiAffinity": {required: [term]}}
    pods = pods_of(
        own, {"fullnameOverride": "blue", "affinity": affinity, "spread": {"machines": "required"}}
    )
    terms = pods.pop("blue")["spec"]["affinity"]["podAntiAffinity"][required]
    assert [each["topologyKey"] for each in terms] == ["rack", "kubernetes.io/hostname"]
    assert all(pod["spec"]["affinity"] == {"nodeAffinity": {required: fast}} for pod in pods.values())
    return "and other pods get only its nodeAffinity"


def the_network_policy_lets_each_own_pod_in(own):
    given = yaml.safe_load(example(REFERENCE, "networkPolicy:"))
    peers, clients, metrics = rendered(own, given)["NetworkPolicy", "assent"]["spec"]["ingress"]
    assert peers == {
        "ports": [{"port": 7101}],
        "from": [{"podSelector": {"matchLabels": {"app": "assent"}}}],
    }
    own_pods, *others = clients["from"]
    assert set(own_pods["podSelector"]["matchExpressions"][0]["values"]) == pods_of(own, {}).keys()
    assert (others, metrics["from"]) == (
        given["networkPolicy"]["clients"],
        given["networkPolicy"]["metrics"],
    )
    _, clients = rendered(own, {"networkPolicy": {"enabled": True}})["NetworkPolicy", "assent"]["spec"][
        "ingress"
    ]
    assert clients["from"][1:] == [{"podSelector": {}}]
    return "and only named peers to the metrics"


def platforms(own):
    for step in (
        openshift_may_choose_the_ids,
        only_the_jobs_stay_out_of_a_mesh,
        further_volumes_are_mounted,
        an_affinity_adds_to_the_spread,
        the_network_policy_lets_each_own_pod_in,
    ):
        yield update_wrapper(partial(step, own), step)
