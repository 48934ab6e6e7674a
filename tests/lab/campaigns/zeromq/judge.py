"""The campaign's checks beyond those of tests/lab/notes.py. Knows no process. Checks yield complaints."""

from collections import Counter

from tests.lab.notes import of_kind

FOLLOWED = "/app/"
COUNTER, FENCED, LOCK = "/app/counter", "/app/fenced", "/app/lock"
# Without one of these in each language, a check would have had nothing to judge.
NEEDED = ("write ok", "write outcome_unknown", "increment ok", "fenced ok", "fenced condition_failed")
NEEDED += ("work", "put", "delete", "new list", "other node")


def wrong_count(history, notes):
    outcomes = Counter(each["outcome"] for each in of_kind("increment", notes))
    count, known, unknown = int(state(history).get(COUNTER, 0)), outcomes["ok"], outcomes["outcome_unknown"]
    if not known <= count <= known + unknown:
        yield f"the counter is {count} after {known} acknowledged and {unknown} unknown increments"


def late_fenced_writes(history):
    """The value of a fenced write is its token, which must be that of the oldest contender."""
    tokens = {}
    for event in history:
        if event["kind"] == "delete":
            tokens.pop(event["key"], None)
        elif event["key"].startswith(LOCK + "/"):
            tokens.setdefault(event["key"], event["revision"])
        elif event["key"] == FENCED and int(event["value"]) != min(tokens.values(), default=None):
            yield f"token {event['value']} wrote at {event['revision']} without the lock"


def wrong_following(history, notes, last_revision):
    """Judges one follower, which must have seen all changes up to `last_revision`."""
    seen = 0  # how many events of the history
    for each in notes:
        if each["kind"] == "list":
            before = [event for event in history if event["revision"] <= each["revision"]]
            if len(before) < seen or each["items"] != state(before):
                yield f"an old or wrong list: {each}"
            seen = len(before)
        elif seen < len(history) and all(
            each[name] == history[seen][name] for name in ("kind", "key", "value")
        ):
            seen += 1
        else:
            yield f"{each} came instead of {history[seen : seen + 1]}"
            return
    if seen < len(history) and history[seen]["revision"] <= last_revision:
        yield f"{history[seen]} never came"


def state(history):
    last = {event["key"]: event for event in history}
    return {key: event["value"] for key, event in last.items() if event["kind"] == "put"}


def counts(notes):
    found = Counter(f"{each['kind']} {each.get('outcome', '')}".strip() for each in notes)
    found["new list"] = found.pop("list", 1) - 1
    found["hold"] = len({each["token"] for each in of_kind("work", notes)})
    found["other node"] = len({each["node"] for each in of_kind("write", notes)}) - 1
    return +found


def untried(notes):
    found = counts(notes)
    return [f"the run had no {each!r}" for each in NEEDED if not found[each]]
