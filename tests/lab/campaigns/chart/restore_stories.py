"""The chart's single backups are restored, and copies run beside production. Each story yields its steps."""

import json
import re
import time

from tests.lab.campaigns.chart.bucket import ARCHIVE, bucket, export_moment
from tests.lab.campaigns.chart.engine import wait_long_for
from tests.lab.campaigns.chart.installation import PAGE, REFERENCE, UPGRADE, Installation, example

TAKEOVER_SECONDS = 20  # after which an archiver takes a silent predecessor for dead


class Backups:
    def __init__(self, own):
        self.own, self._file = own, own.engine.user_folder / "backups.yaml"
        self._values = {
            "backups": {"enabled": True, "every": "10s"},
            "archive": {"encryptionSecret": "encryption"},
            "users": {"shop": {"write": ["/shop"]}},
        }

    def __iter__(self):
        yield self.all_volumes_are_lost_and_the_nodes_wait_for_the_command
        yield self.a_plain_backup_is_restored
        yield self.an_encrypted_backup_is_restored

    def _type(self, lines):
        self._file.write_text(json.dumps(self._values))
        return self.own.type(lines.replace("values.yaml", str(self._file)))

    def _back_up(self, state):
        """Returns the path of a backup that has this state."""
        revision = int(self.own.assent(f"put /shop/state {state}").split()[1])

        def saved():
            pod = self.own.pod("assent-backup")
            text = pod.log.read_text() if pod and pod.log.exists() else ""
            found = re.findall(r"at revision (\d+) .*?(/backup/[\w./-]+)", text)
            return next((path for at, path in found if int(at) >= revision), None)

        return wait_long_for("a backup", saved)

    def _restore(self, path, state):
        own = self.own
        self._type(re.sub(r"/backup/\S+", path, example(REFERENCE, "restoreFrom=/backup/")))
        own.await_name("assent-0")
        assert own.assent("get /shop/state") == f"{state}\n"
        # The stand-in would let several machines mount one volume.
        mounting = [
            pod for pod in own.get("pods")["items"] if '"claimName": "assent-backup"' in json.dumps(pod)
        ]
        assert [pod["metadata"]["name"] for pod in mounting] == ["assent-0"]
        own.start_writer()
        self._type(example(REFERENCE, 'restoreFrom=""'))
        own.await_voters(3)
        own.assent("user confirm")
        own.await_doctor()
        written = own.check_writes()
        own.run("kubectl delete pod writer")
        return written

    def all_volumes_are_lost_and_the_nodes_wait_for_the_command(self):
        own = self.own
        own.engine.on_own_machine("assent snapshot new-key backups.key")
        key = own.engine.user_folder / "backups.key"
        own.run(f"kubectl create secret generic encryption --from-file=encryption.key={key}")
        assert "not encrypted" in self._type("helm install assent deploy/helm --values values.yaml")
        self._plain = self._back_up("plain")
        own.lose_all_volumes_and_wait()
        own.type(example(REFERENCE, "cluster init"))
        own.await_voters(3)
        assert "only a new installation" in own.refusal(f"{UPGRADE} --set restoreFrom={self._plain}")
        assert self._plain.removeprefix("/backup/") in own.type("kubectl exec assent-backup -- ls -l /backup")
        return self._plain

    def a_plain_backup_is_restored(self):
        self._values["backups"]["encrypted"] = True
        self._values["settings"] = {"no_founding": True}
        return self._restore(self._plain, "plain")

    def an_encrypted_backup_is_restored(self):
        path = self._back_up("encrypted")
        assert path.endswith(".encrypted"), path
        return self._restore(path, "encrypted")


def make_keys_that_name_the_pod(own):
    """A copy that mounts this secret would talk to production."""
    pod = f"tcp://assent-0.assent.{own.namespace}.svc:7001"
    own.engine.on_own_machine(f"mkdir production && cd production && assent keys new --endpoints {pod}")
    own.run(f"kubectl create secret generic own --from-file={own.engine.user_folder}/production")


def copy(own):
    values = own.engine.user_folder / "production.yaml"
    archive = {"address": ARCHIVE, "secret": "bucket"}
    values.write_text(json.dumps({"voters": 1, "existingSecret": "own", "archive": archive}))
    install = f"helm install assent deploy/helm --values {values}"

    def installed_in(namespace, lines):
        secret = own.get("secret bucket") | {"metadata": {"name": "bucket"}}
        other = Installation(own.engine, own.plane, own.machines, namespace)
        other.run("kubectl create --filename -", json.dumps(secret))
        other.type(lines)
        assert other.assent("get /state") == "real\n"
        other.assent("put /state copied")
        return other

    def production_has_an_archive():
        make_keys_that_name_the_pod(own)
        own.run(install)
        export_moment(own, own.assent("put /state real").split()[1])
        return ARCHIVE

    def a_second_installation_with_its_values_displaces_nothing():
        other = installed_in("mistake", f"{install} --set existingSecret=")
        log = other.pod("assent-archive").log
        wait_long_for("its archiver", lambda: log.exists() and "is alive" in log.read_text())
        time.sleep(2 * TAKEOVER_SECONDS)
        assert "saved a base" not in log.read_text()
        other.remove()
        own.plane.use_namespace(own.namespace)
        return "its archiver waits"

    def the_rehearsal_of_the_page_has_no_archiver():
        lines = example(PAGE, "--namespace rehearsal").replace("\\\n", "")
        other = installed_in(
            "rehearsal", re.sub(r"s3://[\w/]+", ARCHIVE, lines.replace("values.yaml", str(values)))
        )
        assert not other.get("deployments")["items"]
        other.remove()
        own.plane.use_namespace(own.namespace)
        return "and gets production's data"

    def production_restarts_and_serves():
        own.replace_pods(["assent-0"], 1)
        own.await_doctor()
        assert own.assent("get /state") == "real\n"
        return "without an alarm"

    with bucket(own, "bucket"):
        yield production_has_an_archive
        yield a_second_installation_with_its_values_displaces_nothing
        yield the_rehearsal_of_the_page_has_no_archiver
        yield production_restarts_and_serves
