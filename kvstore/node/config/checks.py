"""Checks the settings of a node against each other, and whether other machines could reach it unprotected.

`values` has each setting that is right by itself, and `sources` says where it came from.
"""

from collections.abc import Mapping
from typing import NamedTuple

from kvstore.protocol import endpoints
from kvstore.state_machine.leases import MIN_TTL_SECONDS

# Leases are renewed each third of their TTL. So two thirds of the shortest are left when a leader fails.
MAX_ELECTION_MS = MIN_TTL_SECONDS * 2000 // 3


class Problem(NamedTuple):
    """One problem with a setting, what was expected instead, and the source of the value."""

    setting: str
    wrong: str
    expected: str
    source: str

    def __str__(self) -> str:
        source = f" (from {self.source})" if self.source else ""
        expected = f"; expected {self.expected}" if self.expected else ""
        return f"{self.setting}: {self.wrong}{source}{expected}"


def check_together(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    """Adds to `problems`. Takes the peer endpoint from the cluster, if none was given."""
    _check_seeds(values, sources, problems)
    if values.get("seeds") == ():
        _check_membership(values, sources, problems)
    _check_ports(values, sources, problems)
    _check_times(values, sources, problems)
    _check_certificate(values, sources, problems)
    _check_page(values, sources, problems)
    if values.get("insecure") is False:
        check_exposure(values, sources, problems)


def check_exposure(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    _check_reach(values, sources, problems)
    _check_reach_of_page(values, sources, problems)


def _check_seeds(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    if values.get("seeds"):
        for name in filter(values.get, ("cluster", "join", "cluster_token")):
            wrong = "has no meaning beside --seeds, through which a node finds its cluster"
            problems.append(Problem(name, wrong, "one of the two", sources[name]))
        if str(values.get("peer")).startswith("ipc://"):
            problems.append(Problem("peer", "seeds reach no socket file", "tcp://host:port", sources["peer"]))
    elif "seeds" in values:
        for name in filter(values.get, ("founders", "voters", "no_founding", "restore_from")):
            problems.append(Problem(name, "is for nodes that form their cluster", "--seeds", sources[name]))
    if values.get("allow_empty_source") and values.get("restore_from") == "":
        source = sources["allow_empty_source"]
        problems.append(Problem("allow_empty_source", "there is no source", "--restore-from", source))


def _check_membership(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    name, cluster = values.get("name"), values.get("cluster")
    if not isinstance(name, str):
        return
    if not isinstance(cluster, dict):
        if cluster is None and "cluster" in values:
            _check_waiting(values, sources, problems)
        return
    if values.get("join"):
        wrong = "a node either begins with the members of --cluster, or waits with --join until it is added"
        problems.append(Problem("join", wrong, "one of the two", sources["join"]))
    if name not in cluster:
        among = ", ".join(sorted(cluster))
        problems.append(Problem("cluster", f"has no node {name!r}, only {among}", "", sources["cluster"]))
        return
    if values.get("peer", "") is None:
        values["peer"], sources["peer"] = cluster[name], f"{name} in {sources['cluster']}"
    elif "peer" in values and (told := values.get("advertise_peer") or values["peer"]) != cluster[name]:
        wrong = f"{told!r} is not what the cluster has for {name}"
        expected = (
            f"{cluster[name]!r}, or none at all. If {name} is a member that has moved, keep --peer and leave "
            "out --cluster: a changed list is that of another cluster"
        )
        problems.append(Problem("peer", wrong, expected, sources["peer"]))


def _check_waiting(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    """A node without a cluster needs a peer endpoint to which the members can connect."""
    peer = values.get("peer", "")
    if peer and values.get("advertise_peer"):
        return
    if peer is None:
        ways = "give --peer, ASSENT_PEER or 'peer' in the file; or the cluster with --cluster"
        problems.append(Problem("peer", f"missing ({ways})", endpoints.EXPECTED, ""))
    elif isinstance(peer, str) and peer and endpoints.parse_endpoint(peer).is_wildcard:
        wrong = f"{peer!r} is an endpoint to which no other node can connect"
        problems.append(Problem("peer", wrong, "the address by which others reach it", sources["peer"]))


def _check_ports(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    owners: dict[str, str] = {}
    name, cluster = values.get("name"), values.get("cluster")
    if isinstance(cluster, dict):
        owners = {endpoint: f"{node} in cluster" for node, endpoint in cluster.items() if node != name}
    for port in ("peer", "client", "watch", "etcd", "http"):
        endpoint = values.get(port)
        if not isinstance(endpoint, str) or not endpoint:
            continue
        if port in ("etcd", "http"):
            endpoint = f"tcp://{endpoint}"
        if endpoint in owners:
            wrong = f"{endpoint!r} is also the endpoint of {owners[endpoint]}"
            problems.append(Problem(port, wrong, "an endpoint of its own", sources[port]))
        owners.setdefault(endpoint, port)


def _check_times(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    heartbeat, election = values.get("heartbeat_interval_ms"), values.get("election_timeout_ms")
    if isinstance(heartbeat, int) and isinstance(election, int) and election < 3 * heartbeat:
        # With fewer than three heartbeats in a timeout, one late packet could cause an election.
        wrong = f"{election} is less than three heartbeats of {heartbeat} ms"
        expected = f"at least {3 * heartbeat}"
        problems.append(Problem("election_timeout_ms", wrong, expected, sources["election_timeout_ms"]))
    if isinstance(election, int) and election > MAX_ELECTION_MS:
        wrong = (
            f"{election} is too long: a lease of {MIN_TTL_SECONDS} s, the shortest one, would end in an "
            "election, though its client renews it in time"
        )
        expected = f"at most {MAX_ELECTION_MS}, and heartbeats of a third of that at most"
        problems.append(Problem("election_timeout_ms", wrong, expected, sources["election_timeout_ms"]))


def _check_certificate(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    """A certificate and its key belong together. An authority for clients needs both."""
    for names in (("etcd_tls_cert", "etcd_tls_key", "etcd_tls_client_ca"), ("http_tls_cert", "http_tls_key")):
        given = [name for name in names if values.get(name)]
        missing = [name for name in names[:2] if name in values and name not in given]
        if given and missing:
            wrong = f"needs {' and '.join(missing)}"
            problems.append(Problem(given[0], wrong, "a certificate and its key", sources[given[0]]))


def _check_page(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    """Editing from other machines needs a login, whatever else is allowed. A login needs keys and HTTPS."""
    address, has_keys = values.get("http"), values.get("keys")
    if values.get("http_proxy") and not has_keys:
        wrong = "is for logins, which need an encrypted cluster"
        problems.append(Problem("http_proxy", wrong, "--keys", sources["http_proxy"]))
    if not (address and values.get("http_edit")) or (has_keys and _has_https(values)):
        return
    if why := endpoints.reach(endpoints.parse_endpoint(f"tcp://{address}"), is_asked_again=True):
        wrong = f"{address!r} can be reached from other machines ({why}), and has no login over HTTPS"
        expected = "a loopback address, or --keys with --http-tls-cert and --http-tls-key or --http-proxy"
        problems.append(Problem("http_edit", wrong, expected, sources["http_edit"]))


def _has_https(values: Mapping[str, object]) -> bool:
    return bool(values.get("http_tls_cert") or values.get("http_proxy"))


def _check_reach(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    """Without keys, no other machine may reach an endpoint."""
    open_ports = exposed_ports(values, is_asked_again=True)
    if not open_ports:
        return
    wrong = " and ".join(open_ports.values())
    if values.get("keys"):  # so only the address for etcd is open
        wrong += ". This is refused, because passwords and data of etcd's clients would not be encrypted"
        ways = "--etcd-tls-cert and --etcd-tls-key, a loopback address (127.0.0.1:port)"
    else:
        wrong += ". This is refused, because connections have neither encryption nor authentication"
        ways = "--keys, a loopback address (tcp://127.0.0.1:port), a socket file (ipc://path)"
    expected = f"{ways}, or --insecure where the network itself keeps everyone else out"
    if "etcd" in open_ports and not values.get("keys"):
        expected += "; etcd needs --etcd-tls-cert and --etcd-tls-key, with --keys or --etcd-tls-client-ca"
    came_from = ", ".join(dict.fromkeys(sources[port] for port in open_ports))
    problems.append(Problem(", ".join(open_ports), wrong, expected, came_from))


def _check_reach_of_page(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    """No other machine may reach a page without HTTPS. Client keys do not protect it: browsers have none."""
    address = values.get("http")
    if not address or values.get("http_public") or _has_https(values):
        return
    # While its name is unknown, the process that serves the web UI waits for it, and then looks again.
    why = endpoints.reach(endpoints.parse_endpoint(f"tcp://{address}"), is_asked_again=True)
    if why is not None:
        wrong = (
            f"{address!r} can be reached from other machines ({why}), and everyone there could see the nodes"
        )
        expected = (
            "a loopback address, --http-tls-cert and --http-tls-key, or --http-public. Others then see how "
            "the nodes are, but no keys without a login"
        )
        problems.append(Problem("http", wrong, expected, sources["http"]))


def exposed_ports(values: Mapping[str, object], *, is_asked_again: bool = False) -> dict[str, str]:
    """The ports that everyone on other machines can use, and why. Clients of etcd may have certificates
    instead of keys. With keys, they have passwords, too."""
    open_ports: dict[str, str] = {}
    listening = {} if values.get("keys") else {port: values.get(port) for port in ("peer", "client", "watch")}
    has_logins = values.get("keys") and values.get("etcd_tls_cert")
    if values.get("etcd") and not (values.get("etcd_tls_client_ca") or has_logins):
        listening["etcd"] = f"tcp://{values['etcd']}"
    for port, endpoint in listening.items():
        if isinstance(endpoint, str):
            why = endpoints.reach(endpoints.parse_endpoint(endpoint), is_asked_again=is_asked_again)
            if why is not None:
                open_ports[port] = f"{endpoint!r} can be reached from other machines ({why})"
    return open_ports
