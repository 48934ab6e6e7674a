"""Makes the users that the values of the Helm chart name, each once, and stores their key files as secrets.

Knows the blocking client and secrets. The store itself has a note for each user, so that the notes are lost
and restored together with the users. Any step may fail, and the next run finishes what was begun.
"""

import json
import secrets
from contextlib import nullcontext
from dataclasses import replace
from typing import Any, Final, NamedTuple

import click

from kvstore.cli.admin.secret_key_files import client_keys_in
from kvstore.cli.admin.user import FIRST_LABEL
from kvstore.errors import UserExists
lazy from kvstore.cli.admin.kubernetes_api import Kubernetes
lazy from kvstore.client import Client
lazy from kvstore.client.ops.users import Rights
lazy from kvstore.process.passwords import hashed, is_right
lazy from kvstore.system.key_files import ROOT, ClientKeys, client_keys_lines, new_pair

NOTES: Final = "assent/first-users/"  # without a first slash, so that no path of a program has them
LOCK: Final = "assent/first-users-lock"
LOCK_WAIT_SECONDS: Final = 600
FORMER: Final = "former."  # begins the name of a file in a secret that new credentials have replaced
BEGUN: Final = b"begun"
MADE: Final = b"made"
_LISTS: Final = {"read": "read", "write": "write", "readPrefix": "read_prefix", "writePrefix": "write_prefix"}
_KINDS: Final = dict.fromkeys(_LISTS, list) | {
    "operate": bool,
    "admin": bool,
    "password": bool,
    "passwordSecret": str,
}


class FirstUser(NamedTuple):
    """A user as the chart describes it."""

    name: str
    rights: Rights
    has_password: bool
    password_secret: str  # has the password; if it is empty, the password is random


def parse_users(text: str) -> list[FirstUser]:
    """Reads the chart's `users` from JSON. Raises ValueError."""
    table = json.loads(text)
    if not isinstance(table, dict) or not all(isinstance(each, dict) for each in table.values()):
        raise ValueError('expected JSON such as {"shop": {"write": ["/shop"]}}')
    users = []
    for name, given in table.items():
        for field, value in given.items():
            items = value if isinstance(value, list) else []
            if type(value) is not _KINDS.get(field) or not all(isinstance(each, str) for each in items):
                raise ValueError(f"{name} cannot have {field}: {json.dumps(value)}")
            if _LISTS.get(field) in ("read", "write") and "" in items:
                raise ValueError(f"{name} has an empty path in {field}: write / for all paths")
        rights: Any = {_LISTS.get(field, field): value for field, value in given.items() if value}
        has_password, source = rights.pop("password", False), rights.pop("passwordSecret", "")
        users.append(FirstUser(name, rights, has_password or bool(source), source))
    return users


def make_first_users(
    client: Client, root: ClientKeys, kubernetes: Kubernetes, prefix: str, users: list[FirstUser]
) -> None:
    """The secret of a user is named `prefix` and its name. Prints what it does for each."""
    is_done = all((note := client.get(NOTES + user.name)) and note.value == MADE for user in users)
    # Two Jobs may be here at once, and a secret must get the key that the cluster got.
    with nullcontext() if is_done else client.lock(LOCK, ttl_seconds=30, wait_seconds=LOCK_WAIT_SECONDS):
        _make_missing(client, root, kubernetes, prefix, users)


def _make_missing(
    client: Client, root: ClientKeys, kubernetes: Kubernetes, prefix: str, users: list[FirstUser]
) -> None:
    listed = client.users.list()
    present = {user.name for user in listed.users}
    notes = {user.name: note.value for user in users if (note := client.get(NOTES + user.name))}
    for name in [user.name for user in users if user.name not in notes]:
        # Its note may have been deleted with all other keys. A cluster that never had users is a new one.
        is_old = name in present or (listed.users_revision and kubernetes.secret(prefix + name) is not None)
        notes[name] = MADE if is_old else BEGUN
        client.put(NOTES + name, notes[name])
    for user in users:
        secret = prefix + user.name
        if notes[user.name] == BEGUN:
            _make(client, root, kubernetes, secret, user)
            client.put(NOTES + user.name, MADE)
            click.echo(f"The user {user.name} is made.")
        elif user.name in present:
            _bring_back(client, kubernetes, secret, user.name)
            click.echo(f"The user {user.name} exists, and stays as it is. `assent user` changes it.")
        else:
            click.echo(
                f"The user {user.name} was removed, and stays so. To make it anew, delete the secret "
                f"{secret}, run `assent del {NOTES}{user.name}`, and upgrade."
            )


def _make(client: Client, root: ClientKeys, kubernetes: Kubernetes, secret: str, user: FirstUser) -> None:
    """Makes new credentials even if the secret has some: those may have been removed because they leaked."""
    files: dict[str, bytes] = {}
    password = _password_in(kubernetes, user.password_secret) if user.password_secret else ""
    if user.has_password and not password:
        password = secrets.token_hex(16)
        files["password"] = password.encode()
    try:
        client.users.add(user.name, **user.rights)
    except UserExists:
        if user.rights:
            client.users.grant(user.name, **user.rights)
    if password:
        client.users.set_password(user.name, hashed(password))
    if user.name != ROOT:  # etcd's root has only a password
        keys = replace(root, name=user.name, pair=new_pair())
        client.users.remove_key(user.name, FIRST_LABEL)
        client.users.add_key(user.name, FIRST_LABEL, keys.pair.public)
        files[f"{user.name}.key"] = "\n".join([*client_keys_lines(keys), ""]).encode()
    if files:  # last, so that a pod that waits for the secret can use it at once
        _replace_files(kubernetes, secret, files)


def _replace_files(kubernetes: Kubernetes, secret: str, files: dict[str, bytes]) -> None:
    """Keeps what it replaces: this cluster may be empty only until somebody restores a backup."""
    old = kubernetes.secret(secret) or {}
    former = {FORMER + name: old[name] for name in files if old.get(name, files[name]) != files[name]}
    kubernetes.put_secret(secret, files | former)


def _bring_back(client: Client, kubernetes: Kubernetes, secret: str, name: str) -> None:
    """Returns to the former credentials if the cluster accepts only those, as after a restore."""
    files = kubernetes.secret(secret) or {}
    former = {file: files[FORMER + file] for file in files if FORMER + file in files}
    if not former:
        return
    user = client.users.show(name)

    def works(file: str, content: bytes) -> bool:
        if file == "password":
            return is_right(content.decode(errors="surrogateescape"), user.password)
        keys = client_keys_in(content)
        return keys is not None and any(key.public_key == keys.pair.public for key in user.keys)

    if back := {
        file: old for file, old in former.items() if works(file, old) and not works(file, files[file])
    }:
        _replace_files(kubernetes, secret, back)
        click.echo(f"The secret {secret} has its former credentials again.")


def _password_in(kubernetes: Kubernetes, secret: str) -> str:
    found = (kubernetes.secret(secret) or {}).get("password", b"").rstrip(b"\r\n")
    if not found:
        raise click.ClickException(f"there is no secret {secret} with a `password`. Make it, and upgrade.")
    return found.decode(errors="surrogateescape")
