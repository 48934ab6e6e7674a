"""docs/protocol.md against the code: every example, byte for byte."""

import msgpack
import pytest

from kvstore import protocol
from kvstore.protocol import watch
from tests.promises.docs.markdown import ROOT, blocks
from tests.promises.docs.protocol_examples import examples

PATH = ROOT / "docs" / "protocol.md"


def documented() -> dict[str, list[bytes]]:
    """The examples of the document: name to parts."""
    found: dict[str, list[bytes]] = {}
    for block in blocks(PATH):
        lines = block.text.splitlines()
        shown = {"frame": [(lines[0], lines[1:])], "frames": [_short(line) for line in lines]}
        for name, remarked in shown.get(block.info, []):
            assert name not in found, f"{PATH.name}:{block.line}: {name} is there twice"
            plain = " ".join(line.partition(";")[0].strip() for line in remarked)
            found[name] = [bytes.fromhex(part) for part in plain.split("+")]
    return found


def _short(line: str) -> tuple[str, list[str]]:
    """An example that is one line: its name, and the rest."""
    name, _, rest = line.partition(": ")
    return name, [rest]


def test_the_document_has_every_example_and_no_other() -> None:
    assert sorted(documented()) == sorted(examples())


@pytest.mark.parametrize("name", sorted(examples()))
def test_an_example_is_what_the_service_makes(name: str) -> None:
    assert [part.hex(" ") for part in documented()[name]] == [part.hex(" ") for part in examples()[name]]


def test_the_examples_are_read_back_by_the_decoders() -> None:
    parts, kinds = documented(), set()
    for name, (frame, *rest) in parts.items():
        if name.endswith("request"):
            request = protocol.decode_request(frame)
            assert request.timeout_milliseconds in (1000, 5000)
            kinds.add(request.kind)
        elif name.endswith(("reply", "refused")):
            protocol.decode_reply(frame)
        elif name in ("stream message", "stream heartbeat"):
            header, _events = watch.decode_stream_message(*rest)
            assert header.sequence == 1
    assert kinds == set(protocol.REQUEST_KINDS)
    assert msgpack.unpackb(parts["path message"][1])[3] == 2
    assert watch.decode_cluster_event(parts["cluster message"][1]).node == "n2"
