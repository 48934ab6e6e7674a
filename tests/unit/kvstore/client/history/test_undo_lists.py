"""An undo below numbered keys is right, or it is refused. Drawn edits are compared with a plain model.

The model knows which item is which. The store has only their numbers and fields.
"""

import random
from collections import Counter
from itertools import combinations, count

import pytest

from kvstore.client import Operation
from kvstore.client.history import list_items, undo
from kvstore.client.history_results import IMPORT_MARK, MIXES
from kvstore.client.ops.pieces import Pieces
from kvstore.errors import PermissionDenied
from tests.harness.draws import draws

PATHS = (f"/p{number}/l" for number in count())
FIELDS = {"/weight": "123", "/tls": ("true", "false"), "/zone": ("east", "west")}
BOB, GUEST, ADMIN = {"/name": "bob"}, {"/name": "guest"}, {"/admin": "true"}


@pytest.fixture(autouse=True)
def named_writers(monkeypatch):
    """This cluster records no client's name. A real one does for root, and so rules out an old import."""
    monkeypatch.setattr(list_items, "_may_be_import", lambda *_: False)


class Numbered:
    """Items below a path of their own. An item is its values by field, and a plain value has the field ""."""

    def __init__(self, client):
        self.client, self.path = client, next(PATHS)

    def keys(self):
        return {each.key.decode(): each.value.decode() for each in self.client.walk(self.path)}

    def read(self):
        items = {}
        for key, value in self.keys().items():
            if key != self.path:
                number, slash, field = key[len(self.path) + 1 :].partition("/")
                items.setdefault(int(number), {})[slash + field] = value
        assert not (items and self.path in self.keys()), "an empty list has items"
        return items

    def write(self, items, *, is_import=True):
        """Writes what differs, as an import does."""
        items = items if isinstance(items, dict) else dict(enumerate(items))
        wanted = {f"{self.path}/{at}{name}": item[name] for at, item in items.items() for name in item}
        wanted, stored = wanted or ({self.path: "[]"} if is_import else {}), self.keys()
        writes = [Operation.put(key, value) for key, value in wanted.items() if stored.get(key) != value]
        writes += map(Operation.delete, stored.keys() - wanted.keys())
        return self.client.txn().then(*writes).commit(message=IMPORT_MARK if is_import else "").revision


class Editor:
    """Draws items by their identity, in the order of their list. The field `naming` has the identity."""

    def __init__(self, chance, naming):
        self.chance, self.naming, self.identities = chance, naming, (f"i{each}" for each in count())

    def new(self, like=None):
        fields = {name: self.chance.choice(FIELDS[name]) for name in FIELDS if self.chance.random() < 0.6}
        identity = next(self.identities)
        return identity, (like or fields if self.naming else {}) | {self.naming: identity}

    def edit(self, items, kinds):
        pairs, chance = [*items.items()], self.chance
        kind, at = chance.choice(kinds if pairs else ["append"]), chance.randrange(len(pairs) or 1)
        if kind in ("insert", "append"):
            pairs.insert(at if kind == "insert" else len(pairs), self.new())
        elif kind == "delete":
            del pairs[at]
        elif kind == "move":
            pairs.insert(chance.randrange(len(pairs)), pairs.pop(at))
        elif kind == "replace" or not self.naming:
            pairs[at] = self.new(chance.choice((None, pairs[at][1])))
        else:
            name = chance.choice([*FIELDS])
            item = pairs[at][1] | {name: chance.choice((*FIELDS[name], None))}
            pairs[at] = pairs[at][0], {name: value for name, value in item.items() if value}
        return dict(pairs)

    def changed(self, items, kinds, edits=1):
        result = items
        while [*result.items()] == [*items.items()]:
            for _ in range(edits):
                result = self.edit(result, kinds)
        return result


def merged(then, left, now):
    """Takes back each field that has not changed since."""
    values = {name: (then if left.get(name) == now.get(name) else now).get(name) for name in then | now}
    return {name: value for name, value in values.items() if value}


def modelled(then, left, now):
    """Returns the items after a whole undo, in no order."""
    stay = {name: item for name, item in now.items() if name in then or name not in left}
    stay |= {
        name: merged(then[name], left[name], now[name]) for name in then.keys() & left.keys() & now.keys()
    }
    return stay | {name: then[name] for name in then.keys() - left.keys()}


def is_in_order(result, then, left, now):
    """Two items stand as they did then, unless they were moved since."""

    def before(items, one, other):
        return [*items].index(one) < [*items].index(other) if {one, other} <= items.keys() else None

    for one, other in combinations(result, 2):
        was, left_as, is_now = (before(each, one, other) for each in (then, left, now))
        if (was if was is not None and left_as == is_now else is_now) is False:
            return False
    return True


ALL_EDITS = ("insert", "append", "delete", "move", "replace", "field", "field", "field")


def undo_drawn_edits(client, chance, naming, kinds):
    """Returns whether the undo was `right`, `refused`, or left `only_newer` items alone."""
    editor, stored = Editor(chance, naming), Numbered(client)
    then = dict(editor.new() for _ in range(chance.randint(0 if "append" in kinds else 1, 4)))
    left = now = editor.changed(then, kinds, chance.choice((1, 1, 2)))
    stored.write([*then.values()])
    mistake = stored.write([*left.values()])
    for _ in range(chance.randint(1, 2)):
        between, now = now, editor.changed(now, kinds)
        stored.write([*now.values()])
    skipped = client.history.undo(mistake).skipped
    items = stored.read()
    story = then, left, now, items, skipped
    assert sorted(items) == [*range(len(items))] and all(naming in each for each in items.values()), story
    result = {items[at][naming]: items[at] for at in sorted(items)}
    assert len(result) == len(items), story
    right = modelled(then, left, now)
    for name in (
        right.keys() & left.keys() & between.keys() & now.keys()
    ):  # a field that came and went stays away
        gone = between[name].keys() - left[name].keys() - now[name].keys()
        right[name] = {field: value for field, value in right[name].items() if field not in gone}
    if result == right and is_in_order(result, then, left, now):
        return "right"
    assert skipped, story
    if [*result.items()] == [*now.items()]:
        return "refused"
    # An item that was replaced twice stays, as any key that has changed since. No item is lost or mixed.
    assert len(result) == len(now) and all(
        item in (right.get(n), now.get(n)) for n, item in result.items()
    ), story
    assert now.keys() - left.keys() | (now.keys() & then.keys()) <= result.keys(), story
    return "only_newer"


@pytest.mark.parametrize("seed", draws(range(4)))
@pytest.mark.parametrize("naming", ["", "/name", "/host"])
def test_the_undo_of_an_edited_list_is_right_or_refused(client, naming, seed):
    chance = random.Random(f"{naming} {seed}")
    outcomes = Counter(undo_drawn_edits(client, chance, naming, ALL_EDITS) for _ in range(40))
    assert outcomes["right"] >= 8 and outcomes["refused"]


@pytest.mark.parametrize("seed", draws(range(4)))
def test_edits_of_the_fields_of_named_items_are_always_undone(client, seed):
    chance = random.Random(seed)
    assert {undo_drawn_edits(client, chance, "/name", ["field"]) for _ in range(20)} == {"right"}


@pytest.mark.parametrize("seed", draws(range(4)))
@pytest.mark.parametrize("naming", ["/name", "/host"])
def test_records_that_keep_their_numbers_are_undone_key_by_key(client, naming, seed):
    chance = random.Random(f"{naming} {seed}")
    for _ in range(30):
        editor, stored = Editor(chance, naming), Numbered(client)
        states = [dict(editor.new() for _ in range(chance.randint(1, 4)))]
        for _ in range(chance.randint(2, 3)):
            states.append(editor.changed(states[-1], ("append", "delete", "field", "field")))
        numbered = [{int(name[1:]): item for name, item in each.items()} for each in states]
        mistake = [stored.write(each, is_import=False) for each in numbered][1]
        skipped = client.history.undo(mistake).skipped
        then, left, *_, now = numbered
        right = modelled(then, left, now)
        # Of a record that the mistake created, the fields stay that were written since.
        right |= {
            at: rest for at in left.keys() - then.keys() if (rest := merged({}, left[at], now.get(at, {})))
        }
        assert stored.read() == right or (skipped and stored.read() == now), (numbered, skipped)
        assert all(reason != MIXES for _, reason in skipped) or left.keys() - now.keys()


def words(text):
    return [{"": each} for each in text]


@pytest.mark.parametrize("imports", [(True, True), (False, True), (False, False)])
@pytest.mark.parametrize(
    ("then", "left", "now"),
    [
        (words("abc"), words("bc"), words("bcd")),
        ([GUEST, BOB], [BOB], [BOB | ADMIN]),
        ([BOB | ADMIN], [BOB], [GUEST]),
        ([GUEST, BOB | ADMIN], [GUEST], [GUEST, {"/name": "eve"}]),
        ([{"/user": "ops"} | ADMIN], [], [{"/user": "guest"}]),
        ([{"/ip": "10.0.0.2", "/role": "admin"}], [], [{"/ip": "10.0.0.9"}]),
        ([{"/uid": "1002"} | ADMIN], [], [{"/uid": "1003"}]),
        ([{"/path": "/public"} | ADMIN], [], [{"/prefix": "/admin"}]),
        ([GUEST, BOB | ADMIN], [GUEST, BOB], [GUEST]),
    ],
)
def test_no_items_mix_whoever_wrote_them(client, imports, then, left, now):
    stored = Numbered(client)
    stored.write(then, is_import=imports[0])
    mistake = stored.write(left, is_import=imports[0])
    stored.write(now, is_import=imports[1])
    assert MIXES in dict(client.history.undo(mistake).skipped).values()
    assert stored.read() == dict(enumerate(now))


@pytest.mark.parametrize("is_import", [True, False])
def test_no_part_of_an_item_comes_back_after_another_came_and_went(client, is_import):
    stored = Numbered(client)
    states = [GUEST, BOB | ADMIN], [GUEST], [GUEST, {"/name": "eve"}], [GUEST]
    mistake = [stored.write(each, is_import=is_import) for each in states][1]
    assert client.history.undo(mistake).skipped and stored.read() == {0: GUEST}


def test_a_field_that_was_deleted_by_hand_returns_to_no_other_item_of_a_later_import(client):
    stored = Numbered(client)
    stored.write([{"/user": "bob"} | ADMIN])
    mistake = stored.write([{"/user": "bob"}], is_import=False)
    stored.write(now := [{"/user": "guest"}, {"/user": "bob"}])
    assert client.history.undo(mistake).skipped and stored.read() == dict(enumerate(now))


@pytest.mark.parametrize("spoiled", ["doxo", "dxxo"])
def test_a_state_that_several_records_have_shows_no_list(client, spoiled):
    stored = Numbered(client)
    states = "dooo", spoiled, spoiled[:3] + "do"
    mistake = [stored.write(words(each), is_import=False) for each in states][1]
    assert not client.history.undo(mistake).skipped and stored.read() == dict(enumerate(words("doodo")))


@pytest.mark.parametrize(
    "states",
    [
        ([{"/uid": "1", "/role": "admin"}], [], [{"/uid": "2"}]),
        [[{"/host": host, "/port": "22"} | more] for host, more in zip("bbx", (ADMIN | {"/a": "1"}, {}, {}))],
    ],
)
def test_what_may_be_an_unmarked_import_gives_no_field_to_a_later_item(client, monkeypatch, states):
    monkeypatch.undo()
    stored = Numbered(client)
    mistake = [stored.write(each, is_import=False) for each in states][1]
    assert client.history.undo(mistake).skipped and stored.read() == {0: states[-1][0]}


def test_no_value_returns_to_a_record_that_one_write_has_made_another(client):
    stored = Numbered(client)
    stored.write([{"/login": "bob"} | ADMIN], is_import=False)
    mistake = client.put(f"{stored.path}/0/admin", "false").revision
    eve = {"/login": "eve", "/admin": "false"}
    client.txn().then(*(Operation.put(f"{stored.path}/0{name}", eve[name]) for name in eve)).commit()
    assert client.history.undo(mistake).skipped and stored.read() == {0: eve}


def test_a_duration_names_no_item(client):
    stored = Numbered(client)
    edits = {"/timeout": "30s"}, {"/timeout": "3s"}, {"/timeout": "3s", "/weight": "2"}
    client.history.undo([stored.write([{"/host": "a"} | each]) for each in edits][1])
    assert stored.read() == {0: {"/host": "a", "/timeout": "30s", "/weight": "2"}}


def test_of_many_lists_in_a_kept_path_only_a_shortened_one_is_read(client):
    def write(value):
        puts = [Operation.put(f"/kept/{name}/{at}", value + at) for name in "abcd" for at in "01"]
        return client.txn().then(*puts).commit(message=IMPORT_MARK).revision

    client.history.keep("/kept", 3600)
    mistake = [write(each) for each in "xy"][1]
    client.compact(client.delete("/kept/c/1").revision)
    steps = list_items._written_since_steps([b"/kept/%c/" % each for each in b"abcd"], mistake)
    assert client.lowlevel.run(steps) == [b"/kept/c/"]


def test_a_user_whose_rights_begin_below_a_number_can_undo(client, monkeypatch):
    def refuse(*_):
        raise PermissionDenied("web may not read all tenants")

    monkeypatch.setattr(list_items, "records_steps", refuse)
    stored = Numbered(client)
    states = [BOB], [GUEST], [GUEST | ADMIN]
    client.history.undo([stored.write(each, is_import=False) for each in states][1])
    assert stored.read() == {0: BOB | ADMIN}


@pytest.mark.parametrize("deleted", [[1], [2], [0, 1, 2]])
def test_deleted_records_come_back_beside_what_their_program_has_written_again(client, deleted):
    stored = Numbered(client)
    then = {at: {"/host": f"db{at}", "/state": "up", "/seen": f"14:0{at}"} for at in range(3)}
    stored.write(then, is_import=False)
    left, again = {at: then[at] for at in then if at not in deleted}, {"/state": "busy", "/seen": "14:30"}
    mistake = stored.write(left, is_import=False)
    stored.write(left | {deleted[0]: again}, is_import=False)
    client.history.undo(mistake)
    assert stored.read() == then | {deleted[0]: then[deleted[0]] | again}


@pytest.mark.parametrize("message", [None, "my own words"])
def test_a_repeat_finishes_the_interrupted_undo_of_a_list_and_then_has_nothing_to_do(
    client, monkeypatch, message
):
    stored = Numbered(client)
    stored.write(words("abcdef"))
    mistake = stored.write(words("bcdef"))
    monkeypatch.setattr(undo, "KEYS_AT_ONCE", 2)
    plan = client.history.plan_undo(mistake)
    first = undo.revisions_of(plan)[0]
    client.lowlevel.run(undo._write_steps(first, Pieces(message or plan.message), is_last=False))
    assert not client.history.undo(mistake).skipped and stored.read() == dict(enumerate(words("abcdef")))
    assert client.history.undo(mistake)[:3] == ([], [], [])


@pytest.mark.parametrize(("most_keys", "spoiled"), [(2, "xycdefgh"), (100, "xbcdefgh")])
def test_the_undo_of_a_few_records_does_not_read_their_table(client, monkeypatch, most_keys, spoiled):
    monkeypatch.setattr(list_items, "MAX_LIST_KEYS", most_keys)
    monkeypatch.setattr(list_items, "records_steps", None)
    stored = Numbered(client)
    stored.write(words("abcdefgh"), is_import=False)
    mistake = stored.write(words(spoiled), is_import=False)
    client.put(f"{stored.path}/8", "i")
    client.history.undo(mistake)
    assert stored.read() == dict(enumerate(words("abcdefghi")))
