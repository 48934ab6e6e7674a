"""How to reach an etcd and log in there. Knows the environment, and calls nobody."""

import ipaddress
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Access:
    """`ca`, `certificate` and `key` are files. Without `password`, `user` is NAME or NAME:PASSWORD."""

    ca: str | None = None
    certificate: str | None = None
    key: str | None = None
    user: str | None = field(default=None, repr=False)
    password: str | None = field(default=None, repr=False)
    wants_tls: bool = False  # also for an address without a scheme, and without any file
    verifies: bool = True  # etcd's certificate
    timeout_seconds: float = 0.0
    ask_password: Callable[[str], str | None] = field(default=lambda name: None, compare=False)

    def login(self) -> tuple[str, str | None]:
        """Returns the name, which is empty without a user, and the password if there is one."""
        if self.password is not None:
            return self.user or "", self.password
        name, colon, password = (self.user or "").partition(":")
        return name, password if colon else None


def tunnel_for(host: str) -> str | None:
    """Returns the web proxy through which etcdctl would reach this host, as `https_proxy` names it."""
    proxies = urllib.request.getproxies_environment()
    if host == "localhost" or urllib.request.proxy_bypass(host):
        return None
    with suppress(ValueError):
        address = ipaddress.ip_address(host)
        if address.is_loopback:
            return None
        for exception in proxies.get("no", "").split(","):  # unlike Python, Go takes networks here
            with suppress(ValueError):
                if address in ipaddress.ip_network(exception.strip(), strict=False):
                    return None
    return proxies.get("https")
