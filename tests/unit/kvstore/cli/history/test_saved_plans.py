"""The file of a plan: any plan comes back from it, and any damage is a ValueError."""

import random
from contextlib import suppress
from pathlib import Path

import pytest

from kvstore.cli.history.saved_plans import Saved, WrittenInFile, decode, encode
from kvstore.client import KeyValue, Plan, Skipped
from kvstore.client.history_results import change_of

FORMAT_1 = Path(__file__).with_name("saved_plan_1.json")


def some_plan(chance: random.Random) -> Saved:
    def data() -> bytes:
        return b"".join(chance.choices([b"a", b"\xff", b"\0", b'"', b"\xed\xa0\x80", "😀".encode()], k=4))

    changes = []
    for key in (data() for _ in range(8)):
        before = KeyValue(key, b"", 1, chance.randrange(1, 1 << 62), 1, 0)
        after = KeyValue(key, data()[: chance.randrange(9)], 1, 1, 1, 0)
        changes.append(change_of(key, *chance.choice([(before, after), (None, after), (before, None)])))
    plan = Plan(changes, [Skipped(data(), "changed since")], {}, chance.randrange(99), None, 2, "undo", 7)
    return Saved(plan, "a title", "2h ago", "2030-01-31T14:05:00+00:00")


@pytest.mark.parametrize("seed", range(5))
def test_any_plan_comes_back_and_damage_raises_nothing_but_a_value_error(seed):
    chance = random.Random(seed)
    saved = some_plan(chance)
    data = encode(saved)
    assert decode(data) == saved
    for place in range(len(data) - 1):
        with pytest.raises(ValueError):
            decode(data[:place])
        with suppress(ValueError):
            decode(data[:place] + chance.choice([b"", b"0", b"[", b"null", b'"']) + data[place + 1 :])


def test_a_file_of_format_1_is_read_and_a_later_one_is_refused():
    data = FORMAT_1.read_bytes()
    assert encode(decode(data)).replace(b'"seen": 0, ', b"") == data and len(decode(data).plan.changes) == 8
    with pytest.raises(ValueError, match="later release"):
        decode(data.replace(b'"assent_plan": 1', b'"assent_plan": 2'))


def test_the_notes_of_format_1_are_read_and_outlast_a_torn_line(tmp_path):
    plan_file = tmp_path / "plan.json"
    plan_file.touch()
    (tmp_path / "plan.json.written").write_bytes(
        FORMAT_1.with_name("written_1.txt").read_bytes() + b"\n[1, 9"
    )
    notes = WrittenInFile(plan_file)
    assert (notes.keys, notes.sent) == ({b"/a"}, [b"/\xff"])
    notes.note(notes.sent, 8)
    assert WrittenInFile(plan_file).keys == {b"/a", b"/\xff"}
