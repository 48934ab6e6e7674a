"""Reads and renews the key files in the secrets of the Helm chart. Knows secrets, and no cluster."""

import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import click

from kvstore.cli.admin.kubernetes_api import Kubernetes, KubernetesUnavailable
lazy from kvstore.system.key_files import (
    ClientKeys,
    KeyFileUnusable,
    read_client_keys,
    read_keys,
    write_endpoints,
)


def client_keys_in(content: bytes) -> ClientKeys | None:
    """Returns None if the key file is empty or damaged."""
    with _as_file(content) as file, suppress(KeyFileUnusable):
        return read_client_keys(file)
    return None


def renew_endpoints(kubernetes: Kubernetes, secret: str, name: str, endpoints: tuple[str, ...]) -> None:
    """Lets a secret's key files follow the StatefulSet `name`. Clients mount them read-only.

    A file stays as it is if it has an endpoint that the chart never writes.
    """
    of_chart = re.compile(rf"tcp://({re.escape(name)}-[012]\.)?{re.escape(name)}\.[^.]+\.svc:7001")
    renewed = {}
    for file_name, content in (kubernetes.secret(secret) or {}).items():
        with _as_file(content) as file, suppress(KeyFileUnusable):  # a password is no key file
            old = read_keys(file).endpoints
            if old and old != endpoints and all(map(of_chart.fullmatch, old)):
                write_endpoints(file, endpoints)
                renewed[file_name] = file.read_bytes()
    if not renewed:
        return
    try:
        kubernetes.put_secret(secret, renewed)
    except KubernetesUnavailable:
        raise
    except click.ClickException as refusal:  # the secret is the operator's own, or immutable
        command = f"assent keys endpoints --set {','.join(endpoints)}"
        click.echo(f"The secret {secret} keeps its old endpoints, which `{command}` replaces. {refusal}")
    else:
        click.echo(f"The key files in the secret {secret} have new endpoints.")


@contextmanager
def _as_file(content: bytes) -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "key")
        file.touch(0o600)
        file.write_bytes(content)
        yield file
