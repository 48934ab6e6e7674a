"""Knows when the TLS certificates of a node's etcd proxy and web UI expire, for the alarm.

It follows the files by the same rules as these processes do, so a renewal that they refuse ends no alarm. A
thread looks at the files, so that a slow disk holds up no heartbeat.
"""

import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from actors import Actor, Address
from kvstore.node.config.settings import NodeSettings
from kvstore.protocol.remedies import AlarmCause
lazy from kvstore.process.tls import Certificate, CertificateUnusable

LOOK_SECONDS: Final = 2.0
DAY_SECONDS: Final = 86_400
WARNING_SECONDS: Final = 14 * DAY_SECONDS  # before a certificate expires, its alarm begins


class TlsFiles(NamedTuple):
    """The arguments of a Certificate."""

    certificate: Path
    key: Path
    client_authority: Path | None
    server: str


def tls_files(settings: NodeSettings) -> Iterator[TlsFiles]:
    if settings.etcd and settings.etcd_tls_cert and settings.etcd_tls_key:
        yield TlsFiles(settings.etcd_tls_cert, settings.etcd_tls_key, settings.etcd_tls_client_ca, "etcd")
    if settings.http and settings.http_tls_cert and settings.http_tls_key:
        yield TlsFiles(settings.http_tls_cert, settings.http_tls_key, None, "http")


def check_certificates(settings: NodeSettings) -> None:
    """Raises CertificateUnusable for files with which a process would end each time that it is started."""
    for files in tls_files(settings):
        try:
            Certificate(*files)
        except CertificateUnusable as error:
            flags = f"--{files.server}-tls-cert, --{files.server}-tls-key"
            flags += ", --etcd-tls-client-ca" if files.client_authority else ""
            raise CertificateUnusable(f"{flags}: {error}") from None


def expiry_causes(node: str, seconds_left: Mapping[str, float]) -> Iterator[AlarmCause]:
    """Yields one cause for all files that expire soon."""
    ending = sorted((left, file) for file, left in seconds_left.items() if left < WARNING_SECONDS)
    if ending:
        texts = (f"the certificate {file} of {node} {_expiry_text(left)}" for left, file in ending)
        yield AlarmCause("certificate_expires", node, "; ".join(texts))


def _expiry_text(seconds: float) -> str:
    if seconds <= 0:
        return "has expired"
    days = int(seconds // DAY_SECONDS) + 1
    return "expires within a day" if days == 1 else f"expires within {days} days"


class CertificateWatch(Actor):
    """One per node with certificates. It gets no messages."""

    name = "certificates"

    def __init__(self, files: list[TlsFiles]) -> None:
        super().__init__()
        self._files = files
        self._is_ending = threading.Event()
        self._expiries: dict[str, float] = {}  # Unix times by file; the thread replaces the whole

    def on_start(self) -> None:
        threading.Thread(target=self._watch, name=self.name, daemon=True).start()

    def on_stop(self) -> None:
        self._is_ending.set()

    def receive(self, batch: list[tuple[Address, object]]) -> None:
        pass

    def causes(self, _: object) -> Iterator[AlarmCause]:
        return expiry_causes(self.node, {file: end - time.time() for file, end in self._expiries.items()})

    def _watch(self) -> None:

        used: dict[TlsFiles, Certificate] = {}
        while not self._is_ending.is_set():
            for files in self._files:
                if files in used:
                    used[files].renew()
                else:
                    with suppress(CertificateUnusable):  # the process that serves them logs that
                        used[files] = Certificate(*files, is_quiet=True)
            self._expiries = {file: end for each in used.values() for file, end in each.expiries.items()}
            self._is_ending.wait(LOOK_SECONDS)
