"""Each write in JSON is translated to the same bytes forever.

A session compares the checksum of a repeated write with that of the first attempt, and a node of another
release may have translated that one. So never change a line of `json-writes.txt`. For a new operation or
field, add a line: the request, a space, and `translate(request).body.hex()`.
"""

import json
from pathlib import Path

from kvstore.gateway.json.operations import OPERATIONS, complete_opening, translate

LINES = Path(__file__).with_name("json-writes.txt").read_text().splitlines()
WRITES = dict(line.rsplit(" ", 1) for line in LINES)
READS = {"get", "list", "changes", "children", "await_job", "status"}


def translated(text):
    request = translate(text.encode())
    if not request.body:
        complete_opening(request, "", bytes)  # a leader knows the sessions of JSON by their nonces
    return request.body.hex()


def test_each_write_has_its_recorded_bytes():
    assert {text: translated(text) for text in WRITES} == WRITES


def test_another_spelling_has_the_same_bytes():
    for text, recorded in WRITES.items():
        fields = json.loads(text, parse_int=str, object_pairs_hook=lambda pairs: dict(reversed(pairs)))
        assert translated(json.dumps(fields | {"id": 1, "cluster": "a"}, ensure_ascii=False)) == recorded, (
            text
        )


def test_every_field_of_every_write_is_recorded():
    recorded = {(fields["op"], name) for fields in map(json.loads, WRITES) for name in fields}
    for op in OPERATIONS.keys() - READS:
        _, required, optional = OPERATIONS[op]
        assert {(op, name) for name in ("op", *required, *optional)} <= recorded
