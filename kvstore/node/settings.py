"""The settings of a node: reads them from flags, environment, file and defaults, and checks them.

A flag overrides the environment, which overrides the file, which overrides the default. All problems are
reported at once, each with the value, its source and what was expected. Nothing is started here.
"""

from __future__ import annotations

import difflib
import hashlib
import tomllib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields
from pathlib import Path
from typing import NamedTuple

from kvstore.node import seed_settings
from kvstore.node.setting_parsers import (
    MAX_CLUSTER_NODES,
    parse_address,
    parse_cluster,
    parse_directory,
    parse_endpoint,
    parse_endpoints,
    parse_file,
    parse_flag,
    parse_hosts,
    parse_key_file,
    parse_milliseconds,
    parse_name,
    parse_one_of,
    parse_optional_file,
    parse_proxies,
    parse_reachable,
    parse_seconds,
    parse_text,
    parse_whole_number,
)
from kvstore.process import proxies
from kvstore.protocol import endpoints, node_names
from kvstore.protocol_codes import MAX_BUMP, MIN_BUMP
from kvstore.state_machine.compaction_policy import HistoryPolicy
from kvstore.state_machine.leases import LEAST_TTL_SECONDS
from raft.core.raft_config import MEBIBYTE, RaftConfig

ENVIRONMENT_PREFIX = "ASSENT_"
MAX_PRIORITY = 1000

_LOG_LEVELS = ("debug", "info", "warning", "error")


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


class SettingsError(Exception):
    """The settings cannot be used. `problems` has all reasons."""

    __slots__ = ("problems",)

    def __init__(self, problems: list[Problem]) -> None:
        super().__init__(problems)
        self.problems = problems

    def __str__(self) -> str:
        return "\n".join(str(problem) for problem in self.problems)


# Room for ten minutes of history. Kubernetes compacts every five minutes, up to the revision of five minutes
# ago.
RECENT_HISTORY_MIB = 512


@dataclass(slots=True, frozen=True)
class NodeSettings:
    """All settings of a node. They do not change while it runs."""

    name: str
    data_dir: Path
    peer: str  # where it listens
    client: str
    watch: str
    # The first members of a new cluster, with this node: peer endpoints by name. Empty for a node that waits
    # to be added to a cluster. Ignored once the data directory exists.
    cluster: dict[str, str]
    cluster_id: int  # 63 bits, from `cluster` and the cluster token; 0 without a cluster
    join: tuple[str, ...] = ()  # client endpoints of the cluster that this node wants to join
    seeds: tuple[str, ...] = ()  # peer endpoints, whose hosts may stand for many; empty: none are given
    founders: tuple[str, ...] = ()  # names of nodes, sorted; empty: the hosts of the seeds
    voters: int = 0  # how many are wanted; 0: not said here
    no_repair: bool = False
    restore_from: str = ""  # what a cluster begins with, if this node takes part in founding one
    allow_empty_source: bool = False
    bump_revision: int = 0  # by which a restored store is raised; 0: by the clock
    advertise_peer: str = ""  # these are empty unless others are told another endpoint than the bound one
    advertise_client: str = ""
    advertise_watch: str = ""
    heartbeat_interval_ms: int = 50
    election_timeout_ms: int = 400  # at least three heartbeats
    priority: int = 1  # in elections; 0: the node never leads
    spare_after_seconds: int = 600  # of silence; then a spare takes the place of the voter
    snapshot_interval_entries: int = 100_000
    trailing_entries: int = 10_000
    max_log_mib: int = 256
    log_grows_with_state: bool = False  # true if max_log_mib was not given
    disk_reserve_mib: int = 64  # beside room for one more snapshot and segment; with less, growth is refused
    history_revisions: int = 100_000  # of the past, which are kept; 0: no bound
    history_mib: int = 64
    history_seconds: int = 0
    recent_history_mib: int = 0  # instead of history_mib, for the last minutes; 0 if that or a time was given
    quota_mib: int = 0  # of keys and values; 0: none
    memory_mib: int = 0  # 0: only the limits of the container and the machine count
    most_memory_mib: int = 1 << 30  # what the node could have when it started
    keys: Path | None = None  # the key file of the cluster; None: connections are not encrypted
    gateway_processes: int = 0  # has no effect: it is accepted because earlier versions had it
    etcd: str = ""  # host:port for clients of etcd; empty: they are not served
    etcd_tls_cert: Path | None = None
    etcd_tls_key: Path | None = None  # set if and only if there is a certificate
    etcd_tls_client_ca: Path | None = None
    http: str = ""  # host:port for metrics, health and the page; empty: there are none
    http_hosts: tuple[str, ...] = ()  # further names by which browsers find them
    http_tls_cert: Path | None = None
    http_tls_key: Path | None = None  # set if and only if there is a certificate
    http_proxy: tuple[str, ...] = ()  # IP addresses of a proxy that serves HTTPS
    http_edit: bool = False
    http_public: bool = False  # other machines may reach them; unlike `insecure`, this opens nothing else
    log_format: str = "text"
    log_level: str = "info"
    insecure: bool = False
    encryption_key: Path | None = None  # of `restore_from`
    no_founding: bool = False

    @property
    def raft_config(self) -> RaftConfig:
        queue_bytes = min(64, max(8, self.most_memory_mib // 32)) * MEBIBYTE
        return RaftConfig(
            max_uncommitted_bytes=queue_bytes,
            max_unapplied_bytes=queue_bytes,
            max_held_bytes=queue_bytes,
            snapshot_interval_entries=self.snapshot_interval_entries,
            trailing_entries=self.trailing_entries,
            max_log_bytes=self.max_log_mib * MEBIBYTE,
            log_grows_with_state=self.log_grows_with_state,
            priority=self.priority,
        )

    @property
    def is_open(self) -> bool:
        """True if other machines can reach the node, and need neither key nor certificate."""
        return self.insecure and bool(_open_planes(_values_of(self)))

    @property
    def history_policy(self) -> HistoryPolicy:
        size_bytes = self.history_mib * MEBIBYTE
        recent_mib = min(self.recent_history_mib, self.most_memory_mib // 4)
        recent_bytes = recent_mib * MEBIBYTE if recent_mib > self.history_mib else 0
        return HistoryPolicy(self.history_revisions, size_bytes, self.history_seconds, recent_bytes)

    @property
    def advertised_peer(self) -> str:
        """The peer endpoint that others are told."""
        return self.advertise_peer or self.peer

    @property
    def advertised_client(self) -> str:
        """The client endpoint that others are told. A wildcard is replaced by the peer endpoint's host."""
        return self.advertise_client or _advertised(self.client, self.advertised_peer)

    @property
    def advertised_watch(self) -> str:
        """The watch endpoint that others are told."""
        return self.advertise_watch or _advertised(self.watch, self.advertised_peer)

    @property
    def local_client(self) -> str:
        """The client endpoint for the processes beside the node, which must not depend on its address."""
        is_ipv6 = self.client.startswith("tcp://[")
        return _advertised(self.client, "tcp://[::1]:1" if is_ipv6 else "tcp://127.0.0.1:1")

    @property
    def etcd_url(self) -> str:
        """Where clients of etcd are told to connect. Empty if this node does not serve them."""
        if not self.etcd:
            return ""
        scheme = "https" if self.etcd_tls_cert else "http"
        return _advertised(f"tcp://{self.etcd}", self.advertise_client or self.advertised_peer).replace(
            "tcp", scheme, 1
        )


def derive_cluster_id(cluster: Mapping[str, str], token: str = "") -> int:
    """The first 63 bits of SHA-256 over "name=endpoint", sorted, each ended by a zero byte, and the token."""
    description = "".join(f"{name}={cluster[name]}\0" for name in sorted(cluster))
    digest = hashlib.sha256(f"{description}\0{token}".encode()).digest()
    return int.from_bytes(digest[:8], "big") >> 1


class _Setting(NamedTuple):
    """One row of the table below. `default` None: there is no default."""

    name: str
    parse: Callable[[object], object]
    expected: str
    default: object | None
    required: bool

    @property
    def flag(self) -> str:
        return "--" + self.name.replace("_", "-")

    @property
    def variable(self) -> str:
        # Clients read ASSENT_KEYS, and one environment may be for both.
        return ENVIRONMENT_PREFIX + {"keys": "node_keys"}.get(self.name, self.name).upper()


# Leases are renewed each third of their TTL. So two thirds of the shortest are left when a leader fails.
MOST_ELECTION_MS = LEAST_TTL_SECONDS * 2000 // 3
_SECONDS_EXPECTED = "a whole number of seconds or a time such as 5m"
_MILLISECONDS_EXPECTED = "a whole number of milliseconds, 5 to 60000"
_ELECTION_EXPECTED = f"a whole number of milliseconds, at most {MOST_ELECTION_MS}"
_SETTINGS = (
    _Setting("seeds", seed_settings.parse_seeds, seed_settings.SEEDS_EXPECTED, (), False),  # changes defaults
    _Setting("name", parse_name, node_names.EXPECTED, None, True),
    _Setting("data_dir", parse_directory, "the path of a directory of this node's own", None, True),
    _Setting(
        "cluster", parse_cluster, f"1 to {MAX_CLUSTER_NODES} nodes as n1=tcp://host:port,n2=…", None, False
    ),
    _Setting(
        "join", parse_endpoints, f"client endpoints, separated by commas: {endpoints.EXPECTED}", (), False
    ),
    _Setting("founders", seed_settings.parse_founders, seed_settings.FOUNDERS_EXPECTED, (), False),
    _Setting("voters", parse_whole_number(1, MAX_CLUSTER_NODES), f"1 to {MAX_CLUSTER_NODES}", 0, False),
    _Setting("no_repair", parse_flag, "true or false", False, False),
    _Setting("no_founding", parse_flag, "true or false", False, False),
    _Setting("restore_from", seed_settings.parse_source, "an archive or a backup file", "", False),
    _Setting("allow_empty_source", parse_flag, "true or false", False, False),
    _Setting("bump_revision", parse_whole_number(MIN_BUMP, MAX_BUMP), f"at least {MIN_BUMP}", 0, False),
    _Setting(
        "encryption_key", parse_optional_file, "the key file of an encrypted --restore-from", None, False
    ),
    _Setting("advertise_peer", parse_reachable, endpoints.EXPECTED, "", False),
    _Setting("advertise_client", parse_reachable, endpoints.EXPECTED, "", False),
    _Setting("advertise_watch", parse_reachable, endpoints.EXPECTED, "", False),
    _Setting("peer", parse_endpoint, endpoints.EXPECTED, None, False),
    _Setting("client", parse_endpoint, endpoints.EXPECTED, "tcp://127.0.0.1:7001", False),
    _Setting("watch", parse_endpoint, endpoints.EXPECTED, "tcp://127.0.0.1:7201", False),
    _Setting("cluster_token", parse_text, "any text, the same on every node", "", False),
    _Setting("heartbeat_interval_ms", parse_milliseconds, _MILLISECONDS_EXPECTED, 50, False),
    _Setting("election_timeout_ms", parse_milliseconds, _ELECTION_EXPECTED, 400, False),
    _Setting(
        "priority",
        parse_whole_number(0, MAX_PRIORITY),
        f"a whole number, 0 (never leads) to {MAX_PRIORITY}",
        1,
        False,
    ),
    _Setting("spare_after_seconds", parse_seconds(10), f"{_SECONDS_EXPECTED}, at least 10", 600, False),
    _Setting(
        "snapshot_interval_entries",
        parse_whole_number(1, 10**9),
        "a whole number, at least 1",
        100_000,
        False,
    ),
    _Setting("trailing_entries", parse_whole_number(0, 10**9), "a whole number, at least 0", 10_000, False),
    _Setting("disk_reserve_mib", parse_whole_number(0, 1 << 20), "a whole number of MiB", 64, False),
    _Setting("max_log_mib", parse_whole_number(1, 1 << 20), "a whole number of MiB, at least 1", 256, False),
    _Setting(
        "history_revisions", parse_whole_number(0, 10**9), "a whole number; 0: no bound", 100_000, False
    ),
    _Setting("history_mib", parse_whole_number(0, 1 << 20), "a whole number of MiB; 0: no bound", 64, False),
    _Setting("history_seconds", parse_seconds(0), f"{_SECONDS_EXPECTED}; 0: no bound", 0, False),
    _Setting("memory_mib", parse_whole_number(0, 1 << 24), "a whole number of MiB; 0: no limit", 0, False),
    _Setting("quota_mib", parse_whole_number(0, 1 << 24), "a whole number of MiB; 0: none", 0, False),
    _Setting(
        "keys", parse_key_file, "the key file of the cluster, which is the same on every node", None, False
    ),
    _Setting("gateway_processes", parse_whole_number(0, 64), "a whole number, 0 to 64", 0, False),
    _Setting("etcd", parse_address, "host:port (port 1 to 65535)", "", False),
    _Setting("etcd_tls_cert", parse_file, "a certificate in PEM format", None, False),
    _Setting("etcd_tls_key", parse_file, "the key of the certificate, in PEM format", None, False),
    _Setting("etcd_tls_client_ca", parse_file, "a certificate in PEM format", None, False),
    _Setting("http", parse_address, "host:port (port 1 to 65535)", "", False),
    _Setting("http_hosts", parse_hosts, "names of hosts, separated by commas", (), False),
    _Setting("http_tls_cert", parse_file, "a certificate in PEM format", None, False),
    _Setting("http_tls_key", parse_file, "the key of the certificate, in PEM format", None, False),
    _Setting("http_proxy", parse_proxies, proxies.EXPECTED, (), False),
    _Setting("http_edit", parse_flag, "true or false", False, False),
    _Setting("http_public", parse_flag, "true or false", False, False),
    _Setting("log_format", parse_one_of("text", "json"), "text or json", "text", False),
    _Setting("log_level", parse_one_of(*_LOG_LEVELS), ", ".join(_LOG_LEVELS), "info", False),
    _Setting("insecure", parse_flag, "true or false", False, False),
)
SETTING_NAMES = tuple(setting.name for setting in _SETTINGS)
VARIABLES = frozenset(setting.variable for setting in _SETTINGS)
# All other settings identify the node or its cluster, or matter only when there are other nodes.
_FOR_A_SINGLE_NODE = frozenset(
    {
        *("snapshot_interval_entries", "trailing_entries", "max_log_mib", "disk_reserve_mib", "quota_mib"),
        *("memory_mib", "bump_revision"),
        *("history_revisions", "history_mib", "history_seconds", "gateway_processes"),
        *("etcd", "etcd_tls_cert", "etcd_tls_key", "etcd_tls_client_ca", "http", "http_hosts"),
        *("http_tls_cert", "http_tls_key", "http_proxy", "http_edit", "http_public"),
        *("log_format", "log_level", "insecure", "encryption_key", "advertise_client", "advertise_watch"),
    }
)


# ---- all settings together ----


def is_single_node(flags: Mapping[str, object], environment: Mapping[str, str], config: Path | None) -> bool:
    """True if no setting implies a cluster. With a file, a node always needs a name."""
    return config is None and not any(
        flags.get(setting.name) is not None or setting.variable in environment
        for setting in _SETTINGS
        if setting.name not in _FOR_A_SINGLE_NODE
    )


def load_settings(
    flags: Mapping[str, object],
    environment: Mapping[str, str],
    config: Path | None = None,
    defaults: Mapping[str, str] | None = None,
) -> NodeSettings:
    """Reads the settings of a node. Raises SettingsError with all problems.

    `flags` maps setting names to what the command line gave, None or absent where it gave nothing. `defaults`
    replace those of the settings that they name.
    """
    unknown = [name for name in flags if name not in SETTING_NAMES]
    assert not unknown, f"flags that no setting has: {unknown}"
    problems: list[Problem] = []
    written = _read_file(config, problems) if config is not None else {}
    is_read = written is not None  # without the file, missing or conflicting settings cannot be found
    values: dict[str, object] = {}
    sources: dict[str, str] = {}
    given = {each.name: _find(each, flags, environment, written or {}, config) for each in _SETTINGS}
    for setting in _SETTINGS:
        raw, source = given[setting.name]
        if raw is None and defaults is not None:
            raw, source = defaults.get(setting.name), "the default"
        if raw is None and values.get("seeds"):
            raw = _default_with_seeds(setting.name, given["data_dir"][0], values.get("peer"))
            source = "the default with --seeds"
        if raw is None:
            has_default = setting.name == "name" and "seeds" not in values  # once the seeds are corrected
            if setting.required and is_read and not has_default:
                ways = f"{setting.flag}, {setting.variable} or {setting.name!r} in the file"
                problems.append(Problem(setting.name, f"missing (give {ways})", setting.expected, ""))
            else:
                values[setting.name], sources[setting.name] = setting.default, "the default"
            continue
        try:
            values[setting.name], sources[setting.name] = setting.parse(raw), source
        except ValueError as error:
            problems.append(Problem(setting.name, str(error), setting.expected, source))
    if is_read:
        _check_together(values, sources, problems)
    if problems:
        raise SettingsError(problems)
    if all(sources[name] == "the default" for name in ("history_mib", "history_seconds")):
        values["recent_history_mib"] = RECENT_HISTORY_MIB
    values["log_grows_with_state"] = sources["max_log_mib"] == "the default"
    return _settings(values)


def _default_with_seeds(name: str, data_dir: object, peer: object) -> str | None:
    """With seeds, a node listens at the usual ports of all its addresses, or of the host of --peer."""
    if name == "name":
        return seed_settings.default_name(Path(data_dir).expanduser() if isinstance(data_dir, str) else None)
    if name not in seed_settings.USUAL_PORTS:
        return None
    host = endpoints.parse_endpoint(peer).host if isinstance(peer, str) else ""
    return f"tcp://{host or '0.0.0.0'}:{seed_settings.USUAL_PORTS[name]}"


def refuse_open_names(settings: NodeSettings) -> None:
    """Raises SettingsError if other machines can reach a node that has neither keys nor `insecure`.

    `load_settings` cannot tell for a host name that has no address yet. So this has to be called before the
    node listens.
    """
    if settings.insecure:
        return
    values = _values_of(settings)
    problems: list[Problem] = []
    _check_reach(values, dict.fromkeys(values, ""), problems)
    _check_reach_of_page(values, dict.fromkeys(values, ""), problems)
    if problems:
        raise SettingsError(problems)


def _values_of(settings: NodeSettings) -> dict[str, object]:
    return {field.name: getattr(settings, field.name) for field in fields(settings)}


def _find(
    setting: _Setting,
    flags: Mapping[str, object],
    environment: Mapping[str, str],
    written: Mapping[str, object],
    config: Path | None,
) -> tuple[object | None, str]:
    given = flags.get(setting.name)
    if given is not None:
        return given, setting.flag
    if setting.variable in environment:
        return environment[setting.variable], setting.variable
    if setting.name in written:
        return written[setting.name], str(config)
    return None, ""


def _read_file(config: Path, problems: list[Problem]) -> dict[str, object] | None:
    """Returns the settings in the file, or None if it cannot be read."""
    source = f"{config}"
    try:
        table = tomllib.loads(config.read_text(encoding="utf-8-sig"))  # some editors write a byte order mark
    except OSError as error:
        problems.append(Problem("config", error.strerror or str(error), "a file that can be read", source))
        return None
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        problems.append(Problem("config", f"not TOML: {error}", "", source))
        return None
    written: dict[str, object] = {}
    for key, value in table.items():
        name = key.replace("-", "_")
        if name in written:
            problems.append(Problem(name, "is there twice, once with '-' and once with '_'", "one", source))
        if name in SETTING_NAMES:
            written[name] = value
            continue
        near = difflib.get_close_matches(name, SETTING_NAMES, n=1)
        meant = f"; did you mean {near[0]!r}?" if near else f"; there are {', '.join(SETTING_NAMES)}"
        problems.append(Problem(key, f"no such setting{meant}", "", source))
    return written


def _check_together(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    _check_seeds(values, sources, problems)
    if values.get("seeds") == ():
        _check_membership(values, sources, problems)
    _check_planes(values, sources, problems)
    _check_times(values, sources, problems)
    _check_certificate(values, sources, problems)
    _check_page(values, sources, problems)
    if values.get("insecure") is False:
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


def _check_planes(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    owners: dict[str, str] = {}
    name, cluster = values.get("name"), values.get("cluster")
    if isinstance(cluster, dict):
        owners = {endpoint: f"{node} in cluster" for node, endpoint in cluster.items() if node != name}
    for plane in ("peer", "client", "watch", "etcd", "http"):
        endpoint = values.get(plane)
        if not isinstance(endpoint, str) or not endpoint:
            continue
        if plane in ("etcd", "http"):
            endpoint = f"tcp://{endpoint}"
        if endpoint in owners:
            wrong = f"{endpoint!r} is also the endpoint of {owners[endpoint]}"
            problems.append(Problem(plane, wrong, "an endpoint of its own", sources[plane]))
        owners.setdefault(endpoint, plane)


def _check_times(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    heartbeat, election = values.get("heartbeat_interval_ms"), values.get("election_timeout_ms")
    if isinstance(heartbeat, int) and isinstance(election, int) and election < 3 * heartbeat:
        # With fewer than three heartbeats in a timeout, one late packet could cause an election.
        wrong = f"{election} is less than three heartbeats of {heartbeat} ms"
        expected = f"at least {3 * heartbeat}"
        problems.append(Problem("election_timeout_ms", wrong, expected, sources["election_timeout_ms"]))
    if isinstance(election, int) and election > MOST_ELECTION_MS:
        wrong = (
            f"{election} is too long: a lease of {LEAST_TTL_SECONDS} s, the shortest one, would end in an "
            "election, though its client renews it in time"
        )
        expected = f"at most {MOST_ELECTION_MS}, and heartbeats of a third of that at most"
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
    open_planes = _open_planes(values, is_asked_again=True)
    if not open_planes:
        return
    wrong = " and ".join(open_planes.values())
    if values.get("keys"):  # so only the address for etcd is open
        wrong += ". This is refused, because passwords and data of etcd's clients would not be encrypted"
        ways = "--etcd-tls-cert and --etcd-tls-key, a loopback address (127.0.0.1:port)"
    else:
        wrong += ". This is refused, because connections have neither encryption nor authentication"
        ways = "--keys, a loopback address (tcp://127.0.0.1:port), a socket file (ipc://path)"
    expected = f"{ways}, or --insecure where the network itself keeps everyone else out"
    if "etcd" in open_planes and not values.get("keys"):
        expected += "; etcd needs --etcd-tls-cert and --etcd-tls-key, with --keys or --etcd-tls-client-ca"
    came_from = ", ".join(dict.fromkeys(sources[plane] for plane in open_planes))
    problems.append(Problem(", ".join(open_planes), wrong, expected, came_from))


def _check_reach_of_page(values: dict[str, object], sources: dict[str, str], problems: list[Problem]) -> None:
    """No other machine may reach a page without HTTPS. Client keys do not protect it: browsers have none."""
    address = values.get("http")
    if not address or values.get("http_public") or _has_https(values):
        return
    # While its name is unknown, the process that serves the page waits for it, and then looks again.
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


def _open_planes(values: Mapping[str, object], *, is_asked_again: bool = False) -> dict[str, str]:
    """The planes that everyone on other machines can use, and why. Clients of etcd may have certificates
    instead of keys. With keys, they have passwords, too."""
    open_planes: dict[str, str] = {}
    listening = (
        {} if values.get("keys") else {plane: values.get(plane) for plane in ("peer", "client", "watch")}
    )
    has_logins = values.get("keys") and values.get("etcd_tls_cert")
    if values.get("etcd") and not (values.get("etcd_tls_client_ca") or has_logins):
        listening["etcd"] = f"tcp://{values['etcd']}"
    for plane, endpoint in listening.items():
        if isinstance(endpoint, str):
            why = endpoints.reach(endpoints.parse_endpoint(endpoint), is_asked_again=is_asked_again)
            if why is not None:
                open_planes[plane] = f"{endpoint!r} can be reached from other machines ({why})"
    return open_planes


def _settings(values: dict[str, object]) -> NodeSettings:
    cluster, token = values["cluster"] or {}, values.pop("cluster_token")
    assert isinstance(cluster, dict) and isinstance(token, str)
    values["cluster"] = cluster
    cluster_id = derive_cluster_id(cluster, token) if cluster else 0
    return NodeSettings(cluster_id=cluster_id, **values)  # type: ignore[arg-type]


def _advertised(endpoint: str, peer: str) -> str:
    own, other = endpoints.parse_endpoint(endpoint), endpoints.parse_endpoint(peer)
    if not own.is_wildcard or not other.host:
        return endpoint
    return f"tcp://{other.host}:{own.port}"
