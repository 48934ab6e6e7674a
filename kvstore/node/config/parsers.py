"""Parsers for the value of one setting. The text of a ValueError says what is wrong with it."""

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from kvstore.base.durations import parse_duration
from kvstore.process import proxies
from kvstore.protocol import endpoints, node_names
from kvstore.system.durable_files import is_missing
from kvstore.system.key_files import NAME_NEEDED, KeyFileUnusable, may_be_key, read_cluster_keys

MAX_CLUSTER_NODES = 9
_TRUE = frozenset({"1", "true", "yes", "on"})
_FALSE = frozenset({"0", "false", "no", "off"})


def parse_name(value: object) -> str:
    if not node_names.is_name(text := parse_text(value)):
        raise ValueError(f"{text!r} is not a name")
    return text


def parse_directory(value: object) -> Path:
    text = parse_text(value)
    if not text or "\0" in text:
        raise ValueError(f"{text!r} is not a path")
    path = Path(text).expanduser()
    if path.exists() and not path.is_dir():  # the node reports a forbidden one at its start, with a remedy
        raise ValueError(f"{text!r} exists and is not a directory")
    return path


def parse_endpoint(value: object) -> str:
    text = endpoints.with_scheme(parse_text(value))
    try:
        endpoints.parse_endpoint(text)
    except ValueError as error:
        raise ValueError(f"{text!r} {error}") from None
    return text


def parse_reachable(value: object) -> str:
    if endpoints.parse_endpoint(text := parse_endpoint(value)).is_wildcard:
        raise ValueError(f"{text!r} is an endpoint to which nobody can connect")
    return text


def parse_address(value: object) -> str:
    text = parse_text(value)
    try:
        endpoints.parse_endpoint(f"tcp://{text}")
    except ValueError as error:
        raise ValueError(f"{text!r} {error}") from None
    return text


def parse_file(value: object) -> Path:
    if may_be_key(parse_text(value)):
        raise ValueError(f"a file {NAME_NEEDED}")
    path = Path(parse_text(value)).expanduser()
    try:
        if is_missing(path) or not path.is_file():
            raise ValueError(f"there is no file {str(path)!r}")
    except OSError as error:
        raise ValueError(f"{str(path)!r} cannot be reached: {error.strerror}") from None
    return path


def parse_optional_file(value: object) -> Path | None:
    return None if value == "" else parse_file(value)


def parse_key_file(value: object) -> Path:
    path = os.path.expanduser(parse_text(value))  # as it was given, so that a key in its place is recognised
    try:
        read_cluster_keys(path)
    except KeyFileUnusable as error:
        raise ValueError(str(error)) from None
    return Path(path)


def parse_whole_number(least: int, most: int) -> Callable[[object], int]:
    def parse(value: object) -> int:
        if isinstance(value, bool) or not isinstance(value, int | str):
            raise ValueError(f"{value!r} is not a whole number")
        try:
            number = int(value)
        except ValueError:
            raise ValueError(f"{value!r} is not a whole number") from None
        if not least <= number <= most:
            raise ValueError(f"{number} is out of range")
        return number

    return parse


def parse_seconds(least: int, most: int) -> Callable[[object], int]:
    def parse(value: object) -> int:
        with suppress(ValueError):  # a number, or what is refused below
            value = parse_duration(parse_text(value))
        return parse_whole_number(least, most)(value)

    return parse


def parse_flag(value: object) -> bool:
    if isinstance(value, bool):
        return value
    text = parse_text(value).lower()
    if text not in _TRUE | _FALSE:
        raise ValueError(f"{text!r} is neither true nor false")
    return text in _TRUE


def parse_one_of(*choices: str) -> Callable[[object], str]:
    def parse(value: object) -> str:
        text = parse_text(value)
        if text not in choices:
            raise ValueError(f"{text!r} is not known")
        return text

    return parse


def parse_endpoints(value: object) -> tuple[str, ...]:
    words = value if isinstance(value, list) else [part.strip() for part in parse_text(value).split(",")]
    if not words:
        raise ValueError("names no endpoint")
    return tuple(parse_endpoint(word) for word in words)


def parse_hosts(value: object) -> tuple[str, ...]:
    words = value if isinstance(value, list) else [part.strip() for part in parse_text(value).split(",")]
    for word in words:
        try:
            endpoints.parse_endpoint(f"tcp://{parse_text(word)}:1")
        except ValueError:
            raise ValueError(f"{word!r} is no name of a host") from None
    return tuple(words)


def parse_cluster(value: object) -> dict[str, str]:
    pairs = list(_cluster_pairs(value))
    if not 1 <= len(pairs) <= MAX_CLUSTER_NODES:
        raise ValueError(f"{len(pairs)} nodes")
    cluster: dict[str, str] = {}
    owners: dict[str, str] = {}
    for name, given in pairs:
        if not node_names.is_name(name):
            raise ValueError(f"{name!r} is not a name")
        if name in cluster:
            raise ValueError(f"the name {name!r} is there twice")
        endpoint = parse_endpoint(given)
        if endpoints.parse_endpoint(endpoint).is_wildcard:
            raise ValueError(f"{name} has {endpoint!r}, to which no other node can connect")
        if endpoint in owners:
            raise ValueError(f"{owners[endpoint]} and {name} have the same endpoint {endpoint!r}")
        cluster[name] = endpoint
        owners[endpoint] = name
    return cluster


def _cluster_pairs(value: object) -> Iterable[tuple[str, str]]:
    if isinstance(value, dict):
        for name, endpoint in value.items():
            if isinstance(endpoint, dict):  # TOML reads `a.b = …` as a table `a` with `b` in it
                yield from ((f"{name}.{rest}", found) for rest, found in _cluster_pairs(endpoint))
            else:
                yield name, parse_text(endpoint)
        return
    text = parse_text(value)
    for part in text.split(",") if text else ():
        name, equals, endpoint = part.strip().partition("=")
        if not equals:
            raise ValueError(f"{part.strip()!r} has no '='")
        yield name, endpoint


def parse_proxies(value: object) -> tuple[str, ...]:
    parts = value if isinstance(value, list) else filter(None, parse_text(value).split(","))
    return tuple(proxies.parse_proxy(parse_text(part)) for part in parts)


def parse_text(value: object) -> str:
    if not isinstance(value, str):
        raise ValueError(f"{value!r} is not text")
    return value
