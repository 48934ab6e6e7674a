"""How a setting of a node is declared: the kinds of values, and the row that goes with a field.

The flag, the variable, the name in the file and the check of a value all follow from that row.
`make tables` writes it into the manual and into the schema of the Helm chart.
"""

from collections.abc import Callable
from dataclasses import MISSING, field, fields
from typing import Any, Final, NamedTuple

from kvstore.node.config import parsers
from kvstore.protocol import endpoints

ENVIRONMENT_PREFIX: Final = "ASSENT_"
_MAX_SECONDS: Final = 10**9


class Kind(NamedTuple):
    """What values a setting has."""

    metavar: str  # how the help shows one; empty for a flag that takes none
    parse: Callable[[object], object]
    expected: str  # for the message about a wrong one
    bounds: tuple[int, int] | None = None  # the least and the greatest number with which a node starts
    choices: tuple[str, ...] = ()


FLAG: Final = Kind("", parsers.parse_flag, "true or false")
ENDPOINT: Final = Kind("tcp://HOST:PORT", parsers.parse_endpoint, endpoints.EXPECTED)
REACHABLE: Final = ENDPOINT._replace(parse=parsers.parse_reachable)
ADDRESS: Final = Kind("HOST:PORT", parsers.parse_address, "host:port (port 1 to 65535)")
CERTIFICATE: Final = Kind("FILE", parsers.parse_file, "a certificate in PEM format")
PRIVATE_KEY: Final = Kind("FILE", parsers.parse_file, "the key of the certificate, in PEM format")


def number(least: int, most: int, expected: str) -> Kind:
    return Kind("N", parsers.parse_whole_number(least, most), expected, (least, most))


def seconds(least: int, remark: str) -> Kind:
    expected = f"a whole number of seconds or a time such as 5m{remark}"
    return Kind("TIME", parsers.parse_seconds(least, _MAX_SECONDS), expected, (least, _MAX_SECONDS))


def one_of(metavar: str, choices: tuple[str, ...], expected: str) -> Kind:
    return Kind(metavar, parsers.parse_one_of(*choices), expected, choices=choices)


class Row(NamedTuple):
    name: str
    kind: Kind
    help: str
    default: object  # None: it has none
    is_required: bool
    implies_cluster: bool  # it identifies the node or its cluster, or matters only beside other nodes

    @property
    def flag(self) -> str:
        return "--" + self.name.replace("_", "-")

    @property
    def variable(self) -> str:
        # Clients read ASSENT_KEYS, and one environment may be for both.
        return ENVIRONMENT_PREFIX + {"keys": "node_keys"}.get(self.name, self.name).upper()


def setting(kind: Kind, default: object, text: str) -> Any:
    """Declares a field that users can set. `text` is its help. With MISSING, the field has no default."""
    return field(default=default, metadata={"kind": kind, "help": text, "implies_cluster": False})


def cluster_setting(kind: Kind, default: object, text: str, *, is_required: bool = False) -> Any:
    """As setting(). A node that is given one of these never starts as a cluster by itself."""
    about = {"kind": kind, "help": text, "implies_cluster": True, "is_required": is_required}
    return field(default=default, metadata=about)


def rows_of(settings: type[Any]) -> tuple[Row, ...]:
    return tuple(
        Row(
            each.name,
            default=None if each.default is MISSING else each.default,
            **{"is_required": False, **about},
        )
        for each in fields(settings)
        if (about := each.metadata)
    )
