"""`assent kubernetes`, which the chart's Jobs run, before a small API server and a real node."""

import json
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from kvstore import cli
from kvstore.cli.admin import first_users, kubernetes, kubernetes_api
from kvstore.client import Client, PermissionDenied
from kvstore.client.ops.cluster import Cluster
from kvstore.process.passwords import is_right
from kvstore.system.key_files import read_client_keys, read_cluster_keys, write_client_keys, write_endpoints
from tests.harness.encrypted_cluster import KeyedCluster
from tests.harness.waiting import wait_for
from tests.system.deploy.small_kubernetes import TOKEN, SmallKubernetes
from tests.system.kvstore.http.served_site import CERTIFICATES

USERS = {"shop": {"write": ["/shop"], "readPrefix": ["shared"]}}
BACKUP = "--backup-secret=backup"


@pytest.fixture
def api(tmp_path, monkeypatch):
    (tmp_path / "token").write_text(TOKEN)
    (tmp_path / "namespace").write_text("shop")
    shutil.copy(CERTIFICATES / "authority.pem", tmp_path / "ca.crt")
    monkeypatch.setattr(kubernetes_api, "ACCOUNT", tmp_path)
    monkeypatch.setattr(kubernetes, "PAUSE_SECONDS", 0.0)
    monkeypatch.setenv("ASSENT_ENDPOINTS", f"ipc://{tmp_path}/nobody")
    with SmallKubernetes() as server:
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.server_port))
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def root(api, tmp_path, monkeypatch):
    """A client of a new cluster, whose keys are in the secret."""
    with KeyedCluster(tmp_path / "cluster", size=1) as cluster:
        write_client_keys(tmp_path / "root.key", cluster.client_keys())
        api.secrets["keys"] = {file.name: file.read_bytes() for file in (cluster.file, tmp_path / "root.key")}
        monkeypatch.setenv("ASSENT_ENDPOINTS", cluster.endpoints[0])
        with Client(cluster.endpoints, keys=cluster.client_keys(), timeout_seconds=60) as client:
            yield client


def job(step, *flags, voters=1):
    return cli.run(["kubernetes", step, "assent", f"--voters={voters}", "--secret=keys", *flags])


def finish(users):
    return job("finish", f"--users={json.dumps(users)}")


def saved(api, secret, name, folder):
    (folder / name).touch(0o600)
    (folder / name).write_bytes(api.secrets[secret][name])
    return folder / name


def test_the_key_is_made_once_though_kubernetes_is_busy(api, tmp_path):
    api.failures = {"GET": [429, 500], "POST": [503]}
    assert job("prepare", "--make-secret") == 0
    made = dict(api.secrets["keys"])
    assert job("prepare", "--make-secret") == 0 and api.secrets == {"keys": made}
    keys = read_cluster_keys(saved(api, "keys", "cluster.key", tmp_path))
    assert read_client_keys(saved(api, "keys", "root.key", tmp_path)) == keys.root_client()
    assert keys.endpoints == (f"ipc://{tmp_path}/nobody",)


def test_no_key_is_made_for_a_secret_of_the_user_or_while_nodes_run_or_in_doubt(api, capsys):
    assert job("prepare") == 1 and "there is no secret keys" in capsys.readouterr().err
    api.failures = {"GET": [403]}
    assert job("prepare", "--make-secret") == 1 and "with 403" in capsys.readouterr().err
    api.replicas, api.ready = 1, [0]
    assert job("prepare", "--make-secret") == 1 and "missing while nodes run" in capsys.readouterr().err
    assert api.secrets == {}


@pytest.mark.parametrize("replicas", [0, 1], ids=["helm", "kubectl apply"])
def test_a_new_installation_may_begin_an_empty_cluster(api, replicas):
    api.replicas = replicas
    assert job("prepare", "--make-secret", "--founding-secret=founding") == 0
    assert api.secrets["founding"] == {"no-founding": b"false"}


@pytest.mark.nightly
def test_no_cluster_may_begin_empty_once_it_has_served(api, root):
    flags = "--founding-secret=founding", "--make-secret"
    assert job("prepare", *flags) == 0 and api.secrets["founding"]
    api.replicas, api.ready = 1, [0]
    assert job("finish", flags[0]) == 0 and not api.secrets["founding"]
    api.ready = []  # all volumes are lost, and somebody upgrades
    assert job("prepare", *flags) == 0 and not api.secrets["founding"]
    del api.secrets["founding"]  # as under the chart of 1.2
    assert job("prepare", *flags) == 0 and job("finish", flags[0]) == 0 and "founding" not in api.secrets


def test_a_secret_that_pods_could_not_use_is_refused(api, capsys):
    job("prepare", "--make-secret")
    other = api.secrets.pop("keys")
    job("prepare", "--make-secret")
    own = api.secrets["keys"]
    for files, says in (
        ({"cluster.key": own["cluster.key"]}, "has no root.key"),
        (own | {"root.key": other["root.key"]}, "does not belong to its cluster.key"),
        (own | {"cluster.key": own["root.key"]}, "cluster.key in the secret keys is the key of a client"),
    ):
        api.secrets["keys"] = files
        assert job("prepare", "--make-secret") == 1 and says in capsys.readouterr().err


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("replicas", "ready", "digest", "is_refused"),
    [
        (3, [0, 1, 2], "new", False),
        (3, [1, 2], "new", True),
        (3, [1, 2], "old", False),  # nothing restarts
        (3, [0, 1], "new", False),  # the pod that is down is the first to be replaced
        (3, [2], "new", False),  # there is no majority to lose
        (5, [1, 2, 3, 4], "new", False),
        (5, [2, 3, 4], "new", True),
        (1, [0], "new", False),
    ],
)
def test_a_restart_that_would_lose_the_majority_is_refused(api, capsys, replicas, ready, digest, is_refused):
    job("prepare", "--make-secret")
    api.replicas, api.ready = replicas, ready
    assert job("prepare", f"--pod-digest={digest}", voters=replicas) == is_refused
    assert ("would lose the majority" in capsys.readouterr().err) == is_refused


@pytest.mark.parametrize(
    ("ready", "roles", "code", "wanted"),
    [
        ([0, 1, 2, 3, 4], ["voter", "leaving", "learner"], 0, [3, 3, 3]),
        ([0, 1, 2, 3, 4], ["voter", "voter"], 1, [3, 5]),
        ([0, 3, 4], ["learner"], 1, []),
    ],
)
def test_pods_go_only_when_they_have_no_vote(api, monkeypatch, ready, roles, code, wanted):
    """assent-4 has these roles, one at each look."""
    job("prepare", "--make-secret")
    api.replicas, api.ready, asked, left = 5, ready, [], list(roles)

    def want_voters(_, count):
        asked.append(count)
        return SimpleNamespace(members=[SimpleNamespace(name="assent-4", role=left.pop(0))])

    monkeypatch.setattr(Cluster, "want_voters", want_voters)
    assert job("prepare", f"--wait={0 if code else 60}", voters=3) == code
    assert asked == wanted


def test_a_first_user_is_made_once_and_stays_removed(api, root, tmp_path):
    assert finish(USERS) == 0
    made = dict(api.secrets["assent-user-shop"])
    with Client(keys=saved(api, "assent-user-shop", "shop.key", tmp_path), timeout_seconds=60) as shop:
        shop.put("/shop/a", "1")
        assert shop.get("shared-b") is None
        with pytest.raises(PermissionDenied):
            shop.put("/other", "1")
    root.users.revoke("shop", write="/shop")
    before = root.users.list().users
    assert finish(USERS) == 0
    assert root.users.list().users == before and api.secrets["assent-user-shop"] == made
    root.users.remove("shop")
    root.delete("assent/first-users/shop")  # then the secret tells that it was made
    assert finish(USERS) == 0 and root.users.list().users == []
    del api.secrets["assent-user-shop"]
    assert finish(USERS) == 0 and root.users.list().users == []


@pytest.mark.nightly
def test_a_new_cluster_gets_its_users_with_new_keys_though_the_job_is_interrupted(api, root, tmp_path):
    users = USERS | {"ann": {"admin": True, "password": True}}
    api.secrets |= {f"assent-user-{name}": {f"{name}.key": b"of an earlier cluster"} for name in users}
    api.failures = {"PATCH": [403]}
    assert finish(users) == 1 and finish(users) == 0
    for name in users:
        keys = read_client_keys(saved(api, f"assent-user-{name}", f"{name}.key", tmp_path))
        assert [key.public_key for key in root.users.show(name).keys] == [keys.pair.public]
    assert is_right(api.secrets["assent-user-ann"]["password"].decode(), root.users.show("ann").password)


@pytest.mark.nightly
def test_root_gets_the_password_of_a_secret_and_a_user_that_exists_is_left_alone(api, root, capsys):
    root.users.add("shop", read="/old")
    before = root.users.show("shop")
    users = USERS | {"root": {"admin": True, "password": True, "passwordSecret": "word"}}
    assert finish(users) == 1 and "no secret word with a `password`" in capsys.readouterr().err
    api.secrets["word"] = {"password": b"sesame\n"}
    assert finish(users) == 0
    assert is_right("sesame", root.users.show("root").password) and not root.users.show("root").keys
    assert root.users.show("shop") == before and api.secrets.keys() == {"keys", "word"}


@pytest.mark.nightly
def test_two_jobs_at_once_make_a_user_once(api, root, monkeypatch):
    make, calls = first_users._make, []

    def make_slowly(*arguments):
        calls.append(arguments)
        wait_for(lambda: len(calls) > 1 or root.prefix("assent/first-users-lock").count > 1, "the other Job")
        make(*arguments)

    monkeypatch.setattr(first_users, "_make", make_slowly)
    given = root, None, kubernetes_api.Kubernetes(), "assent-user-", first_users.parse_users('{"root": {}}')
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda _: first_users.make_first_users(*given), range(2)))
    assert len(calls) == 1


@pytest.mark.nightly
def test_credentials_that_an_empty_cluster_replaced_return_with_the_data(api, root, tmp_path, monkeypatch):
    users = USERS | {"ann": {"password": True}, "root": {"admin": True, "password": True}}
    monkeypatch.setenv("FIRST_USERS", json.dumps(users))

    def secrets():
        return {(name, *file) for name in users for file in api.secrets[f"assent-user-{name}"].items()}

    assert job("finish") == 0
    before = secrets()
    with KeyedCluster(tmp_path / "empty", size=1) as empty, monkeypatch.context() as patch:
        write_client_keys(file := tmp_path / "empty/root.key", empty.client_keys())
        patch.setitem(api.secrets, "keys", {each.name: each.read_bytes() for each in (empty.file, file)})
        patch.setenv("ASSENT_ENDPOINTS", empty.endpoints[0])
        for _ in range(2):
            assert job("finish") == 0 and not before & secrets()
    for _ in range(2):
        assert job("finish") == 0 and before <= secrets()


@pytest.mark.nightly
def test_key_files_follow_the_pods_unless_somebody_chose_their_endpoints(api, root, tmp_path, capsys):
    assert finish(USERS) == 0
    places = ("keys", "cluster.key"), ("keys", "root.key"), ("assent-user-shop", "shop.key")
    now = read_client_keys(saved(api, *places[2], tmp_path)).endpoints

    def files():
        return [api.secrets[secret][name] for secret, name in places]

    def with_endpoints(*endpoints):
        for secret, name in places:
            write_endpoints(saved(api, secret, name, tmp_path), endpoints)
            api.secrets[secret][name] = (tmp_path / name).read_bytes()
        return files()

    right, first = with_endpoints(*now), "tcp://assent-0.assent.shop.svc:7001"
    for endpoint in (first, "tcp://assent.shop.svc:7001"):
        with_endpoints(endpoint)
        assert finish(USERS) == 0 and files() == right
    chosen = with_endpoints(first, "tcp://balancer:7001")
    assert finish(USERS) == 0 and files() == chosen
    old = with_endpoints(first)
    api.failures = {"PATCH": [403]}  # as for an existingSecret
    assert finish(USERS) == 0 and files() == [*old[:2], right[2]]
    assert "assent keys endpoints" in capsys.readouterr().out


def backup_keys(api, folder):
    return read_client_keys(saved(api, "backup", "backup.key", folder))


def public_keys_for_backups(root):
    return [key.public_key for key in root.users.show("chart_backup").keys]


@pytest.mark.nightly
def test_the_key_for_backups_exists_before_the_pods_and_only_reads(api, root, tmp_path):
    assert job("prepare", BACKUP) == 0
    made = backup_keys(api, tmp_path)
    api.failures = {"PATCH": [403]}
    assert job("finish", BACKUP) == 1 and job("finish", BACKUP) == 0
    assert backup_keys(api, tmp_path) == made
    root.put("any", "1")
    with Client(keys=made, timeout_seconds=60) as backup:
        assert backup.get("any")
        with pytest.raises(PermissionDenied):
            backup.put("any", "2")


@pytest.mark.nightly
def test_an_empty_archive_is_allowed_only_from_an_installation_until_the_cluster_serves(api, root):
    def allowed_after(step):
        assert job(step, BACKUP) == 0
        return api.secrets["backup"]["allow-empty-source"]

    assert allowed_after("prepare") == b"true"
    api.replicas = 1
    assert allowed_after("prepare") == b"true"  # an upgrade repairs an installation that has failed
    assert allowed_after("finish") == b"false"
    assert allowed_after("prepare") == b"false"  # no pod is ready, as after the loss of all volumes
    api.replicas, api.ready = 0, [0]
    assert allowed_after("prepare") == b"false"  # the StatefulSet was deleted with --cascade=orphan
    api.ready = []
    assert allowed_after("prepare") == b"true"


@pytest.mark.nightly
def test_a_running_cluster_knows_the_key_for_backups_before_its_pods_change(api, root, tmp_path):
    api.replicas, api.ready = 1, [0]
    assert job("prepare", BACKUP) == 0
    assert public_keys_for_backups(root) == [backup_keys(api, tmp_path).pair.public]
    assert api.secrets["backup"]["allow-empty-source"] == b"false"


@pytest.mark.nightly
def test_a_key_for_backups_that_was_removed_lost_or_damaged_is_replaced(api, root, tmp_path):
    seen = []
    for mishap in (
        lambda: None,
        lambda: root.users.remove("chart_backup"),  # also what a restore of an older backup does
        lambda: api.secrets.pop("backup"),
        lambda: api.secrets["backup"].update({"backup.key": b"damaged"}),
    ):
        mishap()
        assert job("finish", BACKUP) == 0
        public = backup_keys(api, tmp_path).pair.public
        assert public not in seen and public_keys_for_backups(root) == [public]
        seen.append(public)


@pytest.mark.nightly
def test_the_key_file_for_backups_follows_a_rotation(api, root, tmp_path):
    assert job("finish", BACKUP) == 0
    before = backup_keys(api, tmp_path)
    files = [saved(api, "keys", name, tmp_path) for name in ("cluster.key", "root.key")]
    assert cli.run(["keys", "rotate", *map(str, files)]) == 0
    api.secrets["keys"] = {file.name: file.read_bytes() for file in files}
    assert job("finish", BACKUP) == 0
    after = backup_keys(api, tmp_path)
    assert after.pair == before.pair and after.cluster_keys == read_cluster_keys(files[0]).known
    assert after.cluster_keys != before.cluster_keys


@pytest.mark.nightly
def test_the_user_for_backups_does_not_make_a_new_cluster_look_old(api, root):
    api.secrets["assent-user-shop"] = {"shop.key": b"of an earlier cluster"}
    assert job("finish", BACKUP, f"--users={json.dumps(USERS)}") == 0
    assert root.users.show("shop").keys


@pytest.mark.parametrize(
    "users", ["[", "[]", '{"a": 1}', '{"a": {"write": "/a"}}', '{"a": {"read": [1]}}', '{"a": {"all": true}}']
)
def test_malformed_users_are_refused_before_anything_is_asked(users):
    assert job("finish", f"--users={users}") == 2


def test_outside_of_a_pod_it_says_where_it_belongs(monkeypatch, capsys):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    assert job("prepare") == 2 and "runs in a pod" in capsys.readouterr().err
