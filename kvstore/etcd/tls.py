"""The certificate of the server, which is renewed while it runs."""

from __future__ import annotations

import logging
import os
import ssl
from pathlib import Path

log = logging.getLogger("assent.etcd")


class CertificateUnusable(Exception):
    """The files of the certificate cannot be used, or do not belong together."""


class Certificate:
    """Reloads the files when they have changed. New connections then use the new certificate."""

    def __init__(self, certificate: Path, key: Path, client_authority: Path | None = None) -> None:
        """With a `client_authority`, clients need a certificate that it has signed.

        Raises CertificateUnusable.
        """
        self._certificate = certificate
        self._key = key
        self._client_authority = client_authority
        self._seen = self._look()  # the files from which `context` was made
        self._refusal = ""  # why later ones cannot be used, as it was logged
        self.context = self._read()

    def renew(self) -> bool:
        """Returns whether there is a new `context`. The old one stays while the files cannot be used.

        Such files are read again each time: their owner may be corrected, or descriptors may become free.
        """
        seen = self._look()
        if seen == self._seen:
            return False
        try:
            self.context = self._read()
        except CertificateUnusable as error:
            if self._refusal != str(error):
                self._refusal = str(error)
                log.warning("event=certificate_refused reason=%r the former one stays in use", str(error))
            return False
        self._seen, self._refusal = seen, ""
        log.info("event=certificate_renewed file=%s", self._certificate)
        return True

    def _files(self) -> list[Path]:
        return [file for file in (self._certificate, self._key, self._client_authority) if file is not None]

    def _look(self) -> list[tuple[int, int, int] | None]:
        return [_stamp(file) for file in self._files()]

    def _read(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.set_alpn_protocols(["h2", "http/1.1"])
        file = self._certificate
        try:
            for file in self._files():
                file.open("rb").close()  # the errors below do not name the file
            context.load_cert_chain(self._certificate, self._key, password=_no_password)
            if self._client_authority is not None:
                file = self._client_authority
                context.load_verify_locations(self._client_authority)
                context.verify_mode = ssl.CERT_REQUIRED
        except ssl.SSLError as error:
            raise CertificateUnusable(self._explain(file, error)) from None
        except OSError as error:
            raise CertificateUnusable(f"{file}: {error.strerror}") from None
        return context

    def _explain(self, file: Path, error: ssl.SSLError) -> str:
        if error.reason == "KEY_VALUES_MISMATCH":
            return f"the key in {self._key} does not belong to the certificate in {self._certificate}"
        if file == self._client_authority:
            return f"{file} has no certificate in PEM format"
        return f"{self._certificate} and {self._key} are not a certificate and its key in PEM format"


def _stamp(file: Path) -> tuple[int, int, int] | None:
    try:
        found = os.stat(file)
    except OSError:
        return None
    return found.st_mtime_ns, found.st_ino, found.st_size


def _no_password() -> str:
    """Without this callback, OpenSSL would prompt at the terminal, and the server would hang."""
    return ""
