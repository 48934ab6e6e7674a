"""The checks of `assent doctor` for what an operator has left unfinished. Pure."""

from collections.abc import Iterator

from kvstore.health.doctor_results import WARNING, CheckResult, SeenCluster, listed


def ignored_users(cluster: SeenCluster) -> Iterator[CheckResult]:
    if names := listed(status.node for status in cluster.statuses if status.ignores_users):
        found = (
            f"the cluster has users, but each etcd client of {names} may read and write all data: there are "
            "no keys, and logins are off"
        )
        remedy = f"Restart {names} with --keys, or add the user root and run `etcdctl auth enable`."
        yield CheckResult(WARNING, "keys", found, remedy)


def rotation(cluster: SeenCluster) -> Iterator[CheckResult]:
    for step in sorted({status.key_step for status in cluster.statuses} - {0}):
        names = listed(status.node for status in cluster.statuses if status.key_step == step)
        found = f"the key's rotation is at step {step} of 3 on {names}, where the old key still works"
        remedy = (
            "Copy the newest cluster.key to each node that lacks it, and under systemd restart that node. "
            "If that was not step 3, go on with `assent keys rotate`."
        )
        yield CheckResult(WARNING, "keys", found, remedy)


def founding(cluster: SeenCluster) -> Iterator[CheckResult]:
    if names := listed(status.node for status in cluster.statuses if status.founds_unasked):
        found = f"if the disks are missing at a start, {names} will found an empty cluster unasked"
        remedy = (
            "Unless the data may be lost, remove ASSENT_NO_FOUNDING=false, also from restore.env, and "
            "restart one node at a time."
        )
        yield CheckResult(WARNING, "founding", found, remedy)
