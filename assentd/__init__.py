"""Assent for programs: the clients, the recipes, and a cluster for tests.

    from assentd import AsyncClient, Client, Queue, Settings

The names are those of `kvstore.client` and `kvstore.recipes`. Each is imported when it is first used: the
command `assent` begins here, too, and only `Settings` needs pydantic.
"""

lazy from assentd.collisions import foreign_package as _foreign_package
lazy from assentd.names import find as _find
lazy from kvstore.cli import main as _run
lazy from kvstore.version import VERSION as _VERSION

TYPE_CHECKING = False  # as in `typing`, without the time that its import takes
if TYPE_CHECKING:
    from kvstore.client import *  # noqa: F403
    from kvstore.recipes import *  # noqa: F403
    from kvstore.testing.cluster import ClusterFailed as ClusterFailed
    from kvstore.testing.cluster import ClusterForTests as ClusterForTests

    __version__: str
else:  # hidden from type checkers, which would take any name for one that exists

    def __getattr__(name):
        if name == "__version__":
            return _VERSION
        # Tools probe modules for all kinds of names. Ours are those of classes.
        if name[:1].isupper() or name == "__all__":
            globals()[name] = _find(name)
            return globals()[name]
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__():
        return sorted({*globals(), *__getattr__("__all__")})


def main() -> None:
    """The console script `assent`. If it fails because another package is in the way, it says which."""
    try:
        _run()
    except Exception as error:
        found = _foreign_package()
        if found is None:
            raise
        raise SystemExit(f"assent: {found}\n({type(error).__name__}: {error})") from None
