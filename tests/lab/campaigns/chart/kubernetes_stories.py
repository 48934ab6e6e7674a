"""What an operator does with the chart and the manifests. Each story yields its steps."""

import base64
import http.client
import json
import re
import shutil
import subprocess
import time
from contextlib import ExitStack, closing

import yaml

from tests.lab.campaigns.chart import manifests
from tests.lab.campaigns.chart.bucket import ARCHIVE, MOMENT, bucket, export_moment
from tests.lab.campaigns.chart.control_plane import ZONES
from tests.lab.campaigns.chart.engine import wait_long_for
from tests.lab.campaigns.chart.installation import PAGE, REFERENCE, UPGRADE, example, writer_pod
from tests.promises.docs.excerpts import type_and_compare

PATIENT = "--dial-timeout 60s --command-timeout 60s"  # a first login takes long on a busy machine
WRONG_VALUES = {
    "voters=4": "voters",
    "voter=5": "voter",
    "storage.size=10": "size",
    "spread.zones=yes": "zones",
    "users.Shop.admin=true": "Shop",
    "users.shop.wirte={/shop}": "wirte",
    "users.root.admin=true": "root is no first user",
    "etcd.enabled=true": "etcd.tlsSecret",
    "web.enabled=true": "web.proxyNetworks",
    "settings.seeds=elsewhere": "the chart decides",
    "settings.etcd_tls_cert=/tls/other.crt": "the chart decides",
    "settings.quota_mb=100": "quota_mb",
    "settings.quota_mib=1Gi": "quota_mib",
    "settings.election_timeout_ms=100": "three times",
    "web.proxyNetworks={10.244/16}": "no network",
    "web.proxyNetworks={10.244.0.5/16}": "its first address",
    "backups.every=1.5h": "every",
    "archive.address=/archive": "address",
    "restoreFrom=backup": "restoreFrom",
    "restoreFrom=/backup": "one backup",
    "backups.encrypted=true": "archive.encryptionSecret",
    "podLabels.app=mine": "the label app",
    "jobs.podLabels.app=mine": "the label app",
    "fullnameOverride=Blue": "fullnameOverride",
    "affinity.nodeAfinity.a=b": "nodeAfinity",
    "networkPolicy.enabled=true,prometheus.monitor=true": "networkPolicy.metrics",
}


def password_of(own, user):
    return base64.b64decode(own.get(f"secret assent-user-{user}")["data"]["password"]).decode()


def check_rules(rules, job):
    """Checks that the chart adds only its selectors and its namespace to the plain rules."""
    [group], [plain] = (rules["groups"], yaml.safe_load(manifests.RULES.read_text())["groups"])
    assert job == "values/assent"
    for rule, source in zip(group["rules"], plain["rules"], strict=True):
        assert rule["labels"] == source["labels"] | {"namespace": "values"}
        for selector in re.findall(r"\b(?:up\b|assent_\w+|process_\w+)(\{.*?\})?", rule["expr"]):
            assert f'job="{job}"' in selector or 'namespace=~"values|"' in selector, rule
        bare = {re.sub(r'(job|namespace)=~?".*?",?|[{}]', "", each["expr"]) for each in (rule, source)}
        assert len(bare) == 1, bare
    return f"{len(group['rules'])} rules name and select their release"


def values(own):
    def the_plain_manifests_are_those_of_the_chart():
        own.run("helm lint --strict deploy/helm")
        for name in manifests.FILES:
            made = manifests.rendered(own.plane.server.program("helm"), name)
            assert (manifests.PLAIN / name).read_text() == made, f"run `make manifests` for {name}"
        return ", ".join(manifests.FILES)

    def wrong_values_are_refused():
        for wrong, says in WRONG_VALUES.items():
            assert says in (told := own.refusal(f"helm template assent deploy/helm --set {wrong}")), told
        return f"{len(WRONG_VALUES)} kinds"

    def other_values_are_taken_by_the_api_server():
        given = {
            "voters": 1,
            "existingSecret": "own",
            "storage": {"persistent": False},
            "imagePullSecrets": ["pull"],
            "spread": {"machines": "none", "zones": "none"},
            "nodeSelector": {"disk": "ssd"},
            "tolerations": [{"operator": "Exists"}],
            "podAnnotations": {"a": "b"},
            "serviceAccountName": "bucket",
            "service": {"type": "LoadBalancer", "annotations": {"c": "d"}},
            "restoreFrom": "s3://backups/old",
            "etcd": {"enabled": True, "insecure": True, "rootPasswordSecret": "word"},
            "backups": {"enabled": True, "className": "slow"},
            "settings": {"history_revisions": 10**7},
        }
        text = own.run("helm template blue deploy/helm --values -", json.dumps(given))
        assert '"10000000"' in text
        told = own.run("kubectl create --dry-run=server --validate=strict --warnings-as-errors -f -", text)
        assert "statefulset.apps/blue-assent" in told
        return f"{len(told.splitlines())} objects"

    def the_objects_for_prometheus_are_rendered():
        text = own.run("helm template assent deploy/helm --set prometheus.monitor=true,prometheus.rules=true")
        made = {each["kind"]: each["spec"] for each in yaml.safe_load_all(text) if "spec" in each}
        job = made["PodMonitor"]["podMetricsEndpoints"][0]["relabelings"][0]["replacement"]
        return check_rules(made["PrometheusRule"], job)

    def a_missing_secret_is_not_made_up():
        told = own.refusal("helm install assent deploy/helm --set existingSecret=mistyped")
        assert "there is no secret mistyped" in told and not own.get("statefulsets")["items"], told
        return "no node starts"

    yield the_plain_manifests_are_those_of_the_chart
    yield wrong_values_are_refused
    yield other_values_are_taken_by_the_api_server
    yield the_objects_for_prometheus_are_rendered
    yield a_missing_secret_is_not_made_up


def first(own):
    def the_first_commands_of_the_page():
        own.type(example(PAGE, "helm install"))
        type_and_compare(PAGE, "kubectl exec", own.type)
        own.assent("put /greeting hello")
        assert own.assent("get /greeting") == "hello\n"
        own.await_voters(3)
        assert not own.get("roles")["items"], "the Jobs keep their rights"
        assert not own.get("secret assent-founding").get("data"), "the nodes may still begin empty"
        return "hello"

    def the_commands_of_the_notes():
        put, status, fetch, _, get = re.findall(r"(?m)^  (\S.*)$", own.run("helm get notes assent"))
        assert own.type(f"{put}\n{status}").count("voter") == 3
        # Only the tests' own network reaches the API server.
        fetch = fetch.replace("kubectl", own.plane.kubectl)
        subprocess.run(fetch, shell=True, cwd=own.engine.user_folder, check=True)
        assent = get.removesuffix(" get /greeting")
        for name in ("assent-0", "assent-1", "assent-2"):
            with own.machines.port_forward(own.pod(name), 7001):
                assert own.engine.on_own_machine(get) == "hello\n"
                own.engine.on_own_machine(f"{assent} put /{name} v && {assent} lock /lock -- true")
                assert "put" in own.engine.on_own_machine(f"{assent} watch /{name} --rev 1 --count 1")
                assert own.engine.on_own_machine(f"{assent} status").count("voter") == 3
        return "put, watch, lock and status through one port of each pod"

    def key_and_data_survive_an_uninstall():
        keys = own.get("secret assent-keys")["data"]
        own.run("helm uninstall assent --wait")
        wait_long_for(
            "the end of the pods", lambda: all(own.pod(f"assent-{each}").is_gone for each in range(3))
        )
        own.run("helm install assent deploy/helm")
        own.await_voters(3)
        assert own.get("secret assent-keys")["data"] == keys and own.assent("get /greeting") == "hello\n"
        return "all three addresses have changed"

    yield the_first_commands_of_the_page
    yield the_commands_of_the_notes
    yield key_and_data_survive_an_uninstall


class Life:
    """The values of the docs, and a pod that writes all the time."""

    def __init__(self, own):
        self.own = own

    def __iter__(self):
        with ExitStack() as self._stack:
            yield self.an_installation_with_the_values_of_the_docs
            yield self.etcdctl_logs_in_over_tls
            yield self.a_user_logs_in_through_the_ingress
            yield self.a_rolling_upgrade_revives_no_user
            yield self.a_deleted_pod
            yield self.a_deleted_volume
            yield self.changes_that_lose_the_majority_are_refused
            yield self.from_3_to_5_voters
            yield self.from_5_to_3_voters
            yield self.from_3_to_5_voters
            yield self.all_volumes_are_deleted

    def _make_secrets(self):
        own, folder = self.own, self.own.engine.user_folder
        self._stack.enter_context(bucket(own, "bucket"))
        own.engine.on_own_machine(
            "assent snapshot new-key encryption.key && openssl req -x509 -newkey rsa:2048 -nodes "
            "-subj /CN=etcd -addext subjectAltName=DNS:localhost -keyout tls.key -out tls.crt"
        )
        own.run(f"kubectl create secret generic encryption --from-file={folder}/encryption.key")
        own.run(f"kubectl create secret tls etcd-tls --cert={folder}/tls.crt --key={folder}/tls.key")

    def an_installation_with_the_values_of_the_docs(self):
        own = self.own
        self._make_secrets()
        given = yaml.safe_load(example(PAGE, "proxyNetworks"))
        given["archive"]["address"] = ARCHIVE
        given["users"]["gone"] = {"read": ["/$(NAMESPACE)"]}
        own.run("helm install assent deploy/helm --values -", json.dumps(given))
        own.start_writer()
        own.await_voters(3)
        assert "/$(NAMESPACE)" in own.assent("user show gone")
        machines = [own.get(f"pod assent-{number}")["spec"]["nodeName"] for number in range(3)]
        assert sorted(ZONES[machine] for machine in machines) == ["a", "b", "c"]
        return f"one node in each zone; {own.check_writes()}"

    def etcdctl_logs_in_over_tls(self):
        own = self.own
        etcdctl = f"etcdctl --endpoints https://localhost:2379 --cacert tls.crt {PATIENT}"
        etcdctl += f" --user root:{password_of(own, 'root')}"
        with own.machines.port_forward(own.pod("assent-1"), 2379):
            own.engine.on_own_machine(f"{etcdctl} put /by-etcdctl hello")
            members = own.engine.on_own_machine(f"{etcdctl} member list")
        assert own.assent("get /by-etcdctl") == "hello\n"
        # Clients that follow this list check the certificate against its hosts.
        assert "https://assent-2.assent.life.svc:2379" in members, members
        return "as root"

    def a_user_logs_in_through_the_ingress(self):
        """The request is what an ingress controller would send to the Ingress' Service."""
        own = self.own
        own.run("kubectl rollout status deployment assent-web")
        [rule] = own.get("ingress assent-web")["spec"]["rules"]
        service = own.get(f"service {rule['http']['paths'][0]['backend']['service']['name']}")["spec"]
        headers = {"Host": rule["host"], "Content-Type": "application/json", "X-Forwarded-Proto": "https"}
        login = json.dumps({"user": "ann", "password": password_of(own, "ann")})
        address = service["clusterIP"], service["ports"][0]["port"]
        with closing(http.client.HTTPConnection(*address, timeout=60)) as connection:
            connection.request("POST", "/api/login", login, headers | {"X-Forwarded-For": "192.0.2.1"})
            session = json.loads(connection.getresponse().read())
        assert session.get("is_admin") and session["may_edit"], session
        return "ann may edit"

    def a_rolling_upgrade_revives_no_user(self):
        own = self.own
        own.engine.images["assent:next"] = own.engine.images["assent"]
        own.assent("user remove gone")
        own.run("kubectl delete secret assent-user-gone")
        uids, keys = own.uids(), own.get("secrets assent-keys assent-user-shop assent-user-root")
        own.run(f"{UPGRADE} --set image=assent:next,users.later.operate=true")
        own.await_voters(3)
        assert not set(uids) & set(own.uids())
        assert own.get("secrets assent-keys assent-user-shop assent-user-root") == keys
        assert self._users() == ["ann", "chart_backup", "later", "root", "shop"]
        return own.check_writes()

    def _users(self):
        return sorted(user["name"] for user in json.loads(self.own.assent("user list -w json")))

    def _leader(self):
        return re.search(r"(assent-\d) +leader", self.own.assent("status"))[1]

    def a_deleted_pod(self):
        self.own.replace_pods([self._leader()], 3)
        return self.own.check_writes()

    def a_deleted_volume(self):
        leader = self._leader()
        self.own.run(f"kubectl delete pvc data-{leader} --wait=false")
        self.own.replace_pods([leader], 3)
        return self.own.check_writes()

    def changes_that_lose_the_majority_are_refused(self):
        own = self.own
        assert "not be a majority" in (told := own.refusal(f"{UPGRADE} --set voters=1")), told
        image = own.engine.images.pop("assent:next")  # so the next assent-0 cannot start
        own.run("kubectl delete pod assent-0")
        uids = own.uids()[1:]
        assert "not ready: assent-0" in (told := own.refusal(f"{UPGRADE} --set image=assent")), told
        own.engine.images["assent:next"] = image
        own.await_voters(3)
        assert own.uids()[1:] == uids
        return f"3 to 1, and a restart while a node is down; {own.check_writes()}"

    def _scale(self, voters):
        own, uids = self.own, self.own.uids()
        own.run(f"{UPGRADE} --set voters={voters}")
        own.await_voters(voters)
        assert own.uids() == uids, "a node has restarted"
        return own.check_writes()

    def from_3_to_5_voters(self):
        return self._scale(5)

    def from_5_to_3_voters(self):
        self.own.assent("move-leader assent-4")
        return self._scale(3)

    def all_volumes_are_deleted(self):
        own = self.own
        own.run("kubectl delete pvc --selector app=assent --wait=false")
        before, deleted_at = own.writes(), time.time()
        self.own.replace_pods([f"assent-{number}" for number in range(5)], 5)
        lost, writes = own.lost_writes(), own.writes()
        span = [key for key, at in writes.items() if lost and min(lost.values()) <= at <= max(lost.values())]
        assert list(lost) == span, "writes are lost between others that are kept"
        assert all(at > deleted_at - 30 for at in lost.values()), (
            f"{len(lost)} of {len(before)} writes are lost"
        )
        own.run(UPGRADE)
        assert self._users() == ["ann", "chart_backup", "later", "root", "shop"]
        own.await_doctor()  # which also waits for the archive of the new cluster
        seconds = max(lost.values()) - min(lost.values()) if lost else 0
        return (
            f"{len(writes) - len(lost)} writes are back, and {len(lost)} of the last {seconds:.1f} s are lost"
        )


def small(own):
    def own_keys_and_no_volumes():
        own.engine.on_own_machine("mkdir small && cd small && assent keys new")
        own.run(f"kubectl create secret generic own --from-file={own.engine.user_folder}/small")
        own.run("kubectl create secret generic word --from-literal=password=sesame")
        own.run(
            "helm install assent deploy/helm --set existingSecret=own,storage.persistent=false,voters=1 "
            "--set users.shop.write={/shop},etcd.enabled=true,etcd.insecure=true,etcd.rootPasswordSecret=word"
        )
        own.start_writer()
        own.await_voters(1)
        with own.machines.port_forward(own.pod("assent-0"), 2379):
            own.engine.on_own_machine(f"etcdctl --user root:sesame {PATIENT} put /a b")
        return "one node"

    def from_1_to_5_voters_and_a_rollback_to_3():
        for voters in (3, 5):
            own.run(f"{UPGRADE} --set voters={voters}")
            own.await_voters(voters)
        own.run("helm rollback assent")
        own.await_voters(3)
        return own.check_writes()

    def each_node_loses_its_data_in_an_upgrade():
        own.run(f"{UPGRADE} --set settings.quota_mib=100")
        own.await_voters(3)
        return own.check_writes()

    def from_3_voters_to_1_by_hand():
        own.assent("cluster voters 1")
        wait_long_for("one voter", lambda: own.assent("status").count("voter") == 1)
        own.run("kubectl scale statefulset assent --replicas 1")
        own.run(f"{UPGRADE} --set voters=1")
        own.await_voters(1)
        return own.check_writes()

    yield own_keys_and_no_volumes
    yield from_1_to_5_voters_and_a_rollback_to_3
    yield each_node_loses_its_data_in_an_upgrade
    yield from_3_voters_to_1_by_hand


def dependency(own):
    chart = own.engine.user_folder / "shop"
    command = f"helm upgrade --install shop {chart} --wait"

    def an_application_gets_its_user_while_helm_waits():
        shutil.copytree(manifests.CHART, chart / "charts/assent")
        about = {"apiVersion": "v2", "name": "shop", "version": "1.0.0"}
        (chart / "Chart.yaml").write_text(json.dumps(about))
        (chart / "values.yaml").write_text(example(REFERENCE, "fullnameOverride"))
        (chart / "templates").mkdir()
        (chart / "templates/writer.yaml").write_text(writer_pod())
        own.run(command)
        return own.check_writes()

    def so_does_a_pod_that_an_upgrade_adds():
        pod = writer_pod().replace("shop", "till").replace('"writer"', '"till"')
        (chart / "templates/till.yaml").write_text(pod)
        own.run(f"{command} --wait-for-jobs --set assent.users.till.write={{/till}}")
        own.type("kubectl exec till -- assent put /till/a b")
        return own.check_writes()

    def the_next_upgrade_removes_the_job_and_its_rights():
        before = own.get("secrets assent-user-shop assent-user-till")
        own.run(f"{command} --reuse-values")
        assert "assent-users" not in own.run("kubectl get jobs,roles,serviceaccounts")
        own.run("helm rollback shop --wait")
        assert own.get("secrets assent-user-shop assent-user-till") == before
        return "and a rollback changes no secret"

    yield an_application_gets_its_user_while_helm_waits
    yield so_does_a_pod_that_an_upgrade_adds
    yield the_next_upgrade_removes_the_job_and_its_rights


def moment(own):
    given = f"--set archive.address={ARCHIVE},archive.secret=bucket,users.shop.write={{/shop}}"

    def the_storage_grows_without_a_restart():
        own.run(
            f"helm install assent deploy/helm {given} --wait"
        )  # the last Job runs when all pods are ready
        own.await_voters(3)
        uids = own.uids()
        own.run("kubectl delete statefulset assent --cascade=orphan")
        own.run(f"{UPGRADE} --set storage.size=20Gi")
        own.await_voters(3)
        assert own.uids() == uids
        return "for new volumes"

    def the_restart_of_the_notes_forbids_an_empty_start():
        wait_long_for("a base backup", lambda: "saved a base" in own.pod("assent-archive").log.read_text())
        own.run(re.search(r"kubectl .* rollout restart .*", own.run("helm get notes assent --revision 1"))[0])
        own.await_voters(3)
        own.await_doctor()
        return "and ends the alarm"

    def an_earlier_moment_is_restored():
        export_moment(own, own.assent("put /state good").split()[1])
        own.assent("put /state bad")
        shop = own.get("secret assent-user-shop")
        own.run("helm uninstall assent --wait")
        own.run("kubectl delete pvc --selector app=assent")
        own.run(f"helm install assent deploy/helm {given},restoreFrom={MOMENT}")
        own.await_voters(3)
        assert own.assent("get /state") == "good\n" and own.get("secret assent-user-shop") == shop
        own.assent("user confirm")
        own.await_doctor()
        return "and the archive goes on"

    with bucket(own, "bucket"):
        yield the_storage_grows_without_a_restart
        yield the_restart_of_the_notes_forbids_an_empty_start
        yield an_earlier_moment_is_restored


def plain(own):
    def the_plain_manifests_run_in_an_empty_namespace():
        own.type(example(PAGE, "kubectl apply --filename"))
        own.await_job("assent-finish")
        own.await_voters(3)
        own.assent("put /greeting hello")
        own.run("kubectl apply --filename deploy/kubernetes/backup.yaml")
        pod = wait_long_for("the pod for backups", lambda: own.pod("assent-backup"))
        wait_long_for(
            "a backup", lambda: pod.container and "last-good" in pod.container.run(["ls", "/backup"]).stdout
        )
        return "three voters and a backup"

    def all_volumes_are_deleted():
        own.run("kubectl apply --filename deploy/kubernetes/archive.yaml")
        export_moment(own, own.assent("put /greeting again").split()[1])
        own.run("kubectl delete pvc --selector app=assent --wait=false")
        own.replace_pods(["assent-0", "assent-1", "assent-2"], 3)
        assert own.assent("get /greeting") == "again\n"
        return "the key is back"

    restore = {"ASSENT_RESTORE_FROM": ARCHIVE, "ASSENT_ALLOW_EMPTY_SOURCE": "true"}
    with bucket(own, "assent-archive", ARCHIVE=ARCHIVE, **restore):
        yield the_plain_manifests_run_in_an_empty_namespace
        yield all_volumes_are_deleted
