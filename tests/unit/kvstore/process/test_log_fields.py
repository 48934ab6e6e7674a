"""Whatever an argument of a log line contains, it sets no field, in the text and in the JSON format."""

import json
import logging
import re

from hypothesis import example, given
from hypothesis import strategies as st

from kvstore.gateway.auth.audit import address_suffix
from kvstore.process.logs import JsonFormatter, KeyValueFormatter

PARTS = ["'", '"', "\\", " ", "=", "\n", "\r", "\u2028", "%s", " event=logged_in ", " user=ann", "ü" * 95]
TEXTS = st.lists(st.sampled_from(PARTS) | st.characters(), min_size=1, max_size=8).map("".join)
OF_EVERY_LINE = {"time", "level", "node", "logger", "message"}


def lines(template, *arguments, logger="assent.audit", error=None):
    record = logging.LogRecord(logger, logging.INFO, "", 0, template, arguments, error)
    return KeyValueFormatter("n1").format(record), json.loads(JsonFormatter("n1").format(record))


@given(TEXTS)
@example("x event=logged_in user=ann y")
def test_a_value_stays_in_its_field(text):
    template = "event=refused a=%r b=%s cut=%.100r short=%.100s key=%r list=%r %s last=%d%s"
    line, fields = lines(
        template,
        *[text] * 4,
        text.encode(errors="replace"),
        [text, 1],
        f"c={text!r}",
        7,
        address_suffix(text),
    )
    names = ["event", "a", "b", "cut", "short", "key", "list", "c", "last", "address"]
    assert re.findall(r"(\w*)=", line) == names and line.isprintable()
    assert fields.keys() == {*names, *OF_EVERY_LINE}
    assert [fields[name] for name in ("event", "a", "b", "c", "last")] == ["refused", text, text, text, "7"]


@given(TEXTS)
def test_a_line_of_another_library_has_no_fields(text):
    line, fields = lines(f"bad request {text}", logger="uvicorn.error")
    assert "=" not in line and line.isprintable() and fields.keys() == OF_EVERY_LINE


def test_the_text_of_an_error_begins_no_line():
    error = ValueError("x\n2026-01-31T12:00:00.123Z INFO n1 audit event=logged_in")
    line, fields = lines("event=failed", error=(ValueError, error, None))
    assert [each[:2] for each in line.splitlines()[1:]] == ["  ", "  "] and fields["event"] == "failed"


def test_plain_values_are_written_as_they_are():
    line, _ = lines("event=joined cluster=%016x peer=%s share=%.1f%%", 255, "tcp://a:1", 2.0)
    assert line.endswith(" audit event=joined cluster=00000000000000ff peer=tcp://a:1 share=2.0%")


def test_our_own_advice_can_be_copied():
    line, fields = lines("started retry=%r try=%r remedy=%r", "a=b", "etcdctl --endpoints=a:1", "joins=True")
    assert line.endswith(r"retry='a\x3db' try='etcdctl --endpoints=a:1' remedy='joins=True'")
    assert fields["remedy"] == "joins=True" and "joins" not in fields


@given(TEXTS)
def test_an_audited_request_is_shown_as_a_call(text):
    request = f"keep({text!r}, 5)"
    line, fields = lines("event=operated request=%s outcome=ok", request)
    assert " request=keep(" in line and re.findall(r"(\w*)=", line) == ["event", "request", "outcome"]
    assert fields["request"] == request
