"""Keeps the secret of the Helm chart's pods for backups: the key file of a user that only reads.

Knows the blocking client and secrets. The key is made before the user, because Helm and Argo CD may wait for
the pods before they run the last Job. Any step may fail, and the next run finishes what was begun.
"""

from dataclasses import replace
from typing import Final

import click

from kvstore.cli.admin.secret_key_files import client_keys_in
from kvstore.errors import UserExists
lazy from kvstore.cli.admin.kubernetes_api import Kubernetes
lazy from kvstore.client import Client
lazy from kvstore.system.key_files import ClientKeys, client_keys_lines, new_pair

USER: Final = "chart_backup"  # the chart's schema lets no first user have this name
KEY_FILE: Final = "backup.key"
IS_NEW: Final = "key-is-new"  # no cluster has known the key, so nobody has removed it
MAY_BE_EMPTY: Final = "allow-empty-source"  # the nodes read this setting whenever they start
YES: Final = b"true"
NO: Final = b"false"
_LABEL: Final = "chart-"


class BackupSecret:
    """One secret, and the keys of root, from which the key file gets the cluster's keys and endpoints."""

    def __init__(self, kubernetes: Kubernetes, name: str, root: ClientKeys) -> None:
        self._kubernetes, self._name, self._root = kubernetes, name, root

    def make(self, *, may_be_empty: bool) -> bool:
        """Returns False, and changes nothing, if the secret exists."""
        files = self._new_key() | {MAY_BE_EMPTY: YES if may_be_empty else NO}
        return self._kubernetes.make_secret(self._name, files)

    def allow_empty_source(self) -> None:
        """Lets the nodes of a new installation begin without an archive."""
        self._kubernetes.put_secret(self._name, {MAY_BE_EMPTY: YES})

    def admit(self, client: Client) -> None:
        """Lets the cluster know the key, and the key file the cluster's keys, which a rotation changes.

        A key that a cluster has known is never added again: it may have been removed because it leaked.
        """
        self.make(may_be_empty=False)
        files = self._kubernetes.secret(self._name) or {}  # before the users: the other Job may run, too
        known = [key for user in client.users.list().users if user.name == USER for key in user.keys]
        keys = client_keys_in(files.get(KEY_FILE, b""))
        if keys is None or (
            files.get(IS_NEW) != YES and all(key.public_key != keys.pair.public for key in known)
        ):
            files = self._new_key()
            self._kubernetes.put_secret(self._name, files)
            keys = client_keys_in(files.get(KEY_FILE, b""))
            assert keys is not None, "a new key file is damaged"
        label = _LABEL + keys.pair.public[:4].hex()
        if all(key.public_key != keys.pair.public for key in known):
            try:
                client.users.add(USER, read_prefix="")
            except UserExists:
                client.users.grant(USER, read_prefix="")
            client.users.add_key(USER, label, keys.pair.public)
            click.echo(f"The user {USER} has the key in the secret {self._name}.")
        for key in known:
            if key.label.startswith(_LABEL) and key.label != label:
                client.users.remove_key(USER, key.label)
        renewed = _text_of(replace(self._root, name=USER, pair=keys.pair))
        self._kubernetes.put_secret(self._name, {KEY_FILE: renewed, IS_NEW: NO, MAY_BE_EMPTY: NO})

    def _new_key(self) -> dict[str, bytes]:

        return {KEY_FILE: _text_of(replace(self._root, name=USER, pair=new_pair())), IS_NEW: YES}


def _text_of(keys: ClientKeys) -> bytes:

    return "\n".join([*client_keys_lines(keys), ""]).encode()
