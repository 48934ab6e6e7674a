"""How an installation of an earlier release moves to this one. Each story yields its steps."""

import re
import subprocess

from tests.lab.campaigns.chart.bucket import ARCHIVE, MOMENT, bucket, export_moment
from tests.lab.campaigns.chart.engine import Image, wait_long_for
from tests.lab.campaigns.chart.installation import REFERENCE, UPGRADE, example
from tests.unit.project.tree import LAST_RELEASE, ROOT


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
        own, old = self.own, last_chart(self.own.engine)
        own.engine.on_own_machine(f"mkdir {self._keys} && cd {self._keys} && assent keys new")
        own.run(f"kubectl create secret generic own --from-file={self._keys}")
        own.run(
            f"helm install assent {old} --set image=assent:last,existingSecret=own "
            f"--set archive.address={ARCHIVE},archive.secret=bucket,backups.enabled=true,backups.every=20s "
            "--set web.enabled=true,web.host=example.com,web.proxyNetworks={10.244.0.0/16} "
            "--set users.shop.write={/shop},spread.machines=required"
        )
        own.start_writer("assent:last")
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


def without_an_archive(own):
    """The last release's nodes would begin empty. After the upgrade, nothing but the command lets them."""

    def the_last_release_is_upgraded():
        own.run(f"helm install assent {last_chart(own.engine)} --set image=assent:last")
        own.assent("put /state old")
        own.run(f"{UPGRADE} --set image=assent --wait")
        own.await_voters(3)
        assert own.assent("get /state") == "old\n"
        return "with its data"

    def all_volumes_are_lost_and_an_upgrade_founds_nothing():
        own.lose_all_volumes_and_wait()
        assert own.plane.attempt(f"{UPGRADE} --timeout 40s").returncode  # its last Job waits for a cluster
        own.run("kubectl delete job assent-finish")
        own.lose_all_volumes_and_wait()  # new pods would read a permission
        return "the nodes wait"

    def the_command_of_the_reference_begins_anew():
        own.type(example(REFERENCE, "cluster init"))
        own.await_voters(3)
        own.assent("put /state new")
        return "three voters"

    yield the_last_release_is_upgraded
    yield all_volumes_are_lost_and_an_upgrade_founds_nothing
    yield the_command_of_the_reference_begins_anew


def last_chart(engine):
    """Returns the folder of the last release's chart. Its image is assent:last."""
    old = engine.directory / "images/last"
    if "assent:last" not in engine.images:
        engine.images["assent:last"] = Image(old, LAST_RELEASE)
        subprocess.run(
            f"git archive {LAST_RELEASE} deploy/helm | tar x -C {old}", shell=True, cwd=ROOT, check=True
        )
    return old / "deploy/helm"


def growth(own):
    """Each cluster begins with one pod, which is then down while new clients start."""

    def read_without_the_first_pod():
        images = dict(own.engine.images)
        own.engine.images.clear()  # so the next assent-0 cannot start
        own.run("kubectl delete pod assent-0")
        own.type("kubectl exec writer -- assent --timeout 30 put /shop/new client")
        assert "leader" in own.type("kubectl exec assent-1 -- assent status")
        own.engine.images.update(images)
        own.await_voters(3)
        return own.check_writes()

    def the_first_key_files_lead_to_later_pods():
        own.run("helm install assent deploy/helm --set voters=1,users.shop.write={/shop}")
        own.start_writer()  # its mount is never renewed
        assert len(own.assent("status").splitlines()) == 2
        own.run(f"{UPGRADE} --set voters=3")
        own.await_voters(3)
        assert "rollout restart" in own.run("helm get notes assent")
        told = read_without_the_first_pod()
        own.await_doctor()  # the restart has ended founders_few
        return told

    def the_chart_works_with_the_last_image():
        own.run("kubectl delete pod writer")
        own.run("helm uninstall assent --wait")
        own.run("kubectl delete pvc,secrets --all")
        given = "--set image=assent:last,voters=1,users.shop.write={/shop}"
        own.run(f"helm install assent {last_chart(own.engine)} {given}")
        own.start_writer("assent:last")
        own.run(UPGRADE)  # this chart gives the nodes another variable
        own.await_voters(1)
        uid = own.pod("assent-0").uid
        own.run(f"{UPGRADE} --set users.later.operate=true")
        assert own.get("secret assent-user-later") and own.pod("assent-0").uid == uid
        return "and a new user restarts no node"

    def the_key_files_of_the_last_release_are_renewed():
        own.run(f"{UPGRADE} --set image=assent,voters=3")
        own.await_voters(3)
        for name in ("writer", "assent-1"):
            own.pod(name).renew_secrets()
        return read_without_the_first_pod()

    def it_grows_again_after_shrinking_by_hand():
        own.assent("cluster voters 1")
        wait_long_for("one voter", lambda: own.assent("status").count("voter") == 1)
        own.run("kubectl scale statefulset assent --replicas 1")
        for voters, flag in ((1, ""), (3, "--force-conflicts")):
            own.run(f"{UPGRADE} --set voters={voters} {flag}")
            own.await_voters(voters)
        return own.check_writes()

    yield the_first_key_files_lead_to_later_pods
    yield the_chart_works_with_the_last_image
    yield the_key_files_of_the_last_release_are_renewed
    yield it_grows_again_after_shrinking_by_hand
