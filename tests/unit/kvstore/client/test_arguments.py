"""What a client says of arguments that cannot be right, and where it finds the cluster without any."""

import inspect
from collections.abc import Callable, Iterator

import pytest

from kvstore import client as library
from kvstore import errors
from kvstore.base.default_endpoints import LOCAL_CLUSTER, VARIABLE
from kvstore.cli import cli
from kvstore.client import AsyncClient, Client, Compare, Operation
from kvstore.client import errors as client_errors
from tests.harness.systems import IS_POSIX

ENDPOINT = "tcp://127.0.0.1:1"
Use = Callable[[Client], object]


@pytest.fixture(scope="module")
def client() -> Iterator[Client]:
    with Client(ENDPOINT) as client:
        yield client


@pytest.mark.parametrize(
    ("use", "told"),
    [
        (lambda client: client.put("/a", 5), "value: expected str or bytes, got int 5"),
        (lambda client: client.put("/a", None), "value: expected str or bytes, got None"),
        (lambda client: client.put({"a": 1}, "x"), "key: expected str or bytes, got dict"),
        (lambda client: client.put("/a", "x", lease="mine"), "lease: expected a lease or the id"),
        (lambda client: client.get("/a", timeout_seconds=b"5"), "timeout_seconds: .*, got bytes b'5'"),
        (lambda client: client.get("/a", revision="5"), "revision: '5' .*: expected a whole number"),
        (lambda client: client.range("/a", None), "end: expected str or bytes"),
        (lambda client: client.prefix(5), "prefix: expected str or bytes"),
        (lambda client: client.prefix("/a", limit="5"), "limit: expected a whole number from 0 on"),
        (lambda client: client.prefix("/a", max_mod_revision="5"), "max_mod_revision: '5'"),
        (lambda client: next(client.pages("/a", limit=None)), "limit: expected a whole number"),
        (lambda client: client.children(5), "path: expected str or bytes"),
        (lambda client: client.children("/", start_after=5), "start_after: expected str or bytes"),
        (lambda client: client.watch("/a", timeout_seconds=[5]), "timeout_seconds: expected a number"),
        (lambda client: client.lease("ten"), "ttl_seconds: 'ten' is no duration"),
        (lambda client: client.lease(10, on_lost="stop"), "on_lost: expected a function, got str"),
        (lambda client: client.lease(10, id="x"), "id: expected a whole number"),
        (lambda client: client.lock(5), "name: expected str or bytes"),
        (lambda client: client.lock("/a", ttl_seconds=[10]), "ttl_seconds: expected a number"),
        (lambda client: client.lock("/a", wait_seconds=None), "wait_seconds: .*, got None"),
        (lambda client: client.lock("/a", on_lost=5), "on_lost: expected a function"),
        (lambda client: client.election("/a", ttl_seconds=[10]), "ttl_seconds: expected a number"),
        (lambda client: client.election("/a").campaign(5), "value: expected str or bytes"),
        (lambda client: client.txn().when(Operation.get("/a")), r"when\(\): expected Compare objects"),
        (lambda client: client.txn().then("put"), r"then\(\): expected Operation objects, got str"),
        (lambda client: client.txn().otherwise(5), r"otherwise\(\): expected Operation objects"),
        (lambda client: client.status(5), "endpoint: expected a str, got int 5"),
        (lambda client: client.initialise(ENDPOINT, "x"), "nonce: expected bytes"),
        (lambda client: client.add_listener(5), "listener: expected a function"),
        (lambda client: client.cluster.set_members(["a"]), "members: expected a mapping"),
        (lambda client: client.cluster.save_snapshot(5), "target: expected a path or a file object"),
        (lambda _: Compare.version("/a", ">", "3"), "number: expected a whole number"),
        (lambda _: Compare.is_unchanged(None), r"item: expected a KeyValue, got None.* is_absent\(\)"),
        (lambda _: Client(5), "endpoints: expected a str with commas or a sequence of str, got int 5"),
        (lambda _: Client(ENDPOINT.encode()), "endpoints: .*, got bytes"),
        (lambda _: Client([5]), "endpoints: .*, got int 5"),
        (lambda _: Client(ENDPOINT, timeout_seconds=b"5"), "timeout_seconds: .*, got bytes b'5'"),
        (lambda _: Client(ENDPOINT, timeout_seconds=float("nan")), "timeout_seconds: .*, got float nan"),
        (lambda _: Client(ENDPOINT, max_outstanding="5"), "max_outstanding: .*, got str '5'"),
    ],
)
def test_a_wrong_argument_is_named(client: Client, use: Use, told: str) -> None:
    with pytest.raises((TypeError, ValueError), match=f"^{told}"):
        use(client)


def test_what_is_like_bytes_is_a_key_or_a_value() -> None:
    for alike in (bytearray(b"a"), memoryview(b"a")):
        assert Operation.put(alike, alike).item[1:3] == (b"a", b"a")  # type: ignore[arg-type]


@pytest.mark.parametrize("make", [Client, AsyncClient])
def test_without_endpoints_it_goes_where_the_command_line_goes(
    make: Callable[..., Client], monkeypatch: pytest.MonkeyPatch
) -> None:
    [option] = [each for each in cli.params if each.name == "endpoints"]
    assert (option.envvar, option.default) == (VARIABLE, LOCAL_CLUSTER)
    other = "ipc://x" if IS_POSIX else "tcp://127.0.0.1:2"
    for value, expected in (("", LOCAL_CLUSTER), (f"{ENDPOINT}, {other}", f"{ENDPOINT},{other}")):
        monkeypatch.setenv("ASSENT_ENDPOINTS", value)
        client = make()
        assert ",".join(client._engine.core.links.configured) == expected
        if isinstance(client, Client):
            client.close()
    monkeypatch.setenv("ASSENT_ENDPOINTS", "http://127.0.0.1:7001")
    with pytest.raises(ValueError, match=r"^ASSENT_ENDPOINTS: 'http://127\.0.* does not begin with tcp://"):
        make()


@pytest.mark.parametrize("module", [errors, client_errors])
def test_every_error_can_be_imported_from_the_client(module: object) -> None:
    names = [
        name for name, what in vars(module).items() if inspect.isclass(what) and issubclass(what, Exception)
    ]
    assert len(names) > 8
    assert [name for name in names if getattr(library, name, None) is not vars(module)[name]] == []
    assert set(names) <= {*library.__all__, "MalformedFrame"}


@pytest.mark.parametrize(("port", "is_told"), [(2379, True), (12379, False)])
def test_an_endpoint_with_the_port_of_etcd_is_told_ours(port: int, is_told: bool) -> None:
    with pytest.raises(ValueError, match="tcp://") as raised:
        Client(f"http://127.0.0.1:{port}/")
    for error in (raised.value, errors.Unreachable((f"tcp://127.0.0.1:{port}",))):
        assert ("7001" in str(error)) == is_told
