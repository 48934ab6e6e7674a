"""How an installation of an earlier release moves to this one. Each story yields its steps."""

import re
import subprocess

from tests.campaigns.chart.bucket import ARCHIVE, MOMENT, bucket, export_moment
from tests.campaigns.chart.engine import Image, wait_long_for
from tests.campaigns.chart.installation import PAGE, REFERENCE, UPGRADE, UPGRADE_PAGE, example, writer_pod
from tests.project.tree import LAST_RELEASE, ROOT

RELEASE_0_3 = "93b8ddf7"
RELEASE_0_4 = "4855bba3"


class FromTheLastRelease:
    """Its chart and image with keys of the operator, then the upgrade, a rotation and a restore."""

    def __init__(self, own):
        self.own, self._keys = own, own.engine.user_folder / own.namespace

    def __iter__(self):
        with bucket(self.own, "bucket"):
            yield self.an_upgrade_reuses_the_values
            yield self.each_pod_has_only_its_key
            yield self.backups_go_on_through_a_rotation
            yield self.and_after_a_restore_from_before_their_user

    def an_upgrade_reuses_the_values(self):
        own, old = self.own, self.own.engine.directory / "images/last"
        _build_once(own.engine, "last", LAST_RELEASE)
        subprocess.run(
            f"git archive {LAST_RELEASE} deploy/helm | tar x -C {old}", shell=True, cwd=ROOT, check=True
        )
        own.engine.on_own_machine(f"mkdir {self._keys} && cd {self._keys} && assent keys new")
        own.run(f"kubectl create secret generic own --from-file={self._keys}")
        own.run(
            f"helm install assent {old}/deploy/helm --set image=assent:last,existingSecret=own "
            f"--set archive.address={ARCHIVE},archive.secret=bucket,backups.enabled=true,backups.every=20s "
            "--set web.enabled=true,web.host=example.com,web.proxyNetworks={10.244.0.0/16} "
            "--set users.shop.write={/shop},spread.machines=required"
        )
        own.start_writer(writer_pod(), "assent:last")
        own.await_voters(3)
        export_moment(own, own.assent("put /state old").split()[1])
        own.run(f"{UPGRADE} --set image=assent --wait")
        own.await_voters(3)
        own.await_doctor()
        written = own.check_writes()
        own.run("kubectl delete pod writer --wait=false")
        return written

    def each_pod_has_only_its_key(self):
        for name, file in (("web", "root.key"), ("archive", "backup.key"), ("backup", "backup.key")):
            assert self.own.pod(f"assent-{name}").container.run(["ls", "/keys"]).stdout.split() == [file]
        done = self.own.pod("assent-archive").container.run(["assent", "put", "/a", "b"])
        assert done.returncode and "chart_backup" in done.stderr, done.stderr
        return self._await_backups()

    def _await_backups(self):
        own, backup = self.own, self.own.pod("assent-backup")
        revision = own.assent("put /probe now").split()[1]
        archiver = own.pod("assent-archive").container
        export = ["assent", "snapshot", "export", ARCHIVE, f"/scratch/{revision}", "--rev", revision]
        wait_long_for(f"revision {revision} in the archive", lambda: archiver.run(export).returncode == 0)

        def newest():
            return max(map(int, re.findall(r"at revision (\d+)", backup.log.read_text())), default=0)

        wait_long_for(f"a backup with revision {revision}", lambda: newest() >= int(revision))
        return "both kinds of backups go on"

    def _renew_secrets(self):
        for name in ("0", "1", "2", "web", "archive", "backup"):
            self.own.pod(f"assent-{name}").renew_secrets()

    def backups_go_on_through_a_rotation(self):
        own, uids = self.own, self.own.uids()
        logs = [own.pod(f"assent-{number}").log for number in range(3)]
        store = (
            example(REFERENCE, "--dry-run=client")
            .replace("assent-keys", "own")
            .replace("=cluster.key", f"={self._keys}/cluster.key")
        )
        make, _, apply = store.replace("=root.key", f"={self._keys}/root.key").splitlines()[0].partition("|")
        for step in (1, 2, 3):
            own.engine.on_own_machine(f"cd {self._keys} && assent keys rotate cluster.key root.key")
            own.run(apply, own.run(make))
            self._renew_secrets()
            wait_long_for(
                "keys_changed",
                lambda step=step: all(log.read_text().count("keys_changed") >= step for log in logs),
            )
            own.run(UPGRADE)
            self._renew_secrets()
        assert own.uids() == uids
        return self._await_backups()

    def and_after_a_restore_from_before_their_user(self):
        own = self.own
        own.run("helm uninstall assent --wait --keep-history")
        own.run("kubectl delete pvc --selector app=assent")
        values = own.run("helm get values assent --output json")
        own.run(f"helm install assent deploy/helm --replace --values - --set restoreFrom={MOMENT}", values)
        own.await_voters(3)
        assert own.assent("get /state") == "old\n"
        self._renew_secrets()
        return self._await_backups()


def _build_once(engine, version, commit):
    if f"assent:{version}" not in engine.images:
        engine.images[f"assent:{version}"] = Image(engine.directory / "images" / version, commit)


def _from_0_3(own, commands):
    """The manifest of 0.3 gets the image of each release since, while a client of 0.3 writes."""
    engine = own.engine
    _build_once(engine, "0.3", RELEASE_0_3)
    _build_once(engine, "0.4", RELEASE_0_4)
    _build_once(engine, "last", LAST_RELEASE)
    endpoints = ",".join(f"tcp://assent-{number}.assent.{own.namespace}.svc:7001" for number in range(3))
    engine.on_own_machine(
        f"mkdir {own.namespace} && cd {own.namespace} && assent keys new --endpoints {endpoints}"
    )
    own.run(f"kubectl create secret generic assent-keys --from-file={engine.user_folder / own.namespace}")
    old = subprocess.check_output(
        ["git", "show", f"{RELEASE_0_3}:deploy/kubernetes/assent.yaml"], cwd=ROOT, text=True
    )
    own.run("kubectl apply --filename -", old.replace("image: assent", "image: assent:0.4"))
    own.run("kubectl rollout status statefulset assent")
    spec = writer_pod()
    spec["containers"][0]["env"][0]["value"] = "/keys/root.key"
    spec["volumes"][0]["secret"]["secretName"] = "assent-keys"
    own.start_writer(spec, "assent:0.3")
    own.run("kubectl set image statefulset assent *=assent:last")
    own.await_voters(3)
    own.type(commands)
    own.await_job("assent-finish")
    own.await_voters(3)
    assert all("ASSENT_CLUSTER" not in own.pod(f"assent-{each}").container.variables for each in range(3))
    own.await_doctor()
    own.run("kubectl delete pvc data-assent-1 --wait=false")
    own.replace_pods(["assent-1"], 3)
    return f"then a volume is deleted; {own.check_writes()}"


def old_to_helm(own):
    def helm_takes_the_manifest_of_0_3_over():
        return _from_0_3(own, example(UPGRADE_PAGE, "--take-ownership"))

    yield helm_takes_the_manifest_of_0_3_over


def old_to_plain(own):
    def the_plain_manifest_replaces_that_of_0_3():
        return _from_0_3(own, example(PAGE, "kubectl apply --filename"))

    yield the_plain_manifest_replaces_that_of_0_3
