"""Which values get a warning."""

import pytest

from kvstore.http.ui.editing import format_of, warning


@pytest.mark.parametrize(
    ("key", "before", "text", "form", "says"),
    [
        ("/a.json", "", '{"a": 1,\n}', "json", "line"),
        ("/a.JSON", "", "\ufeff[1]", "json", ""),
        ("/a.json", "", "[NaN]", "json", "NaN"),
        ("/a.json", "", "[" * 100_000, "json", "deeply"),
        ("/a", "", ' {"a" 1}', "json", "line 1"),
        ("/a", '{"a": 1}', '"a": 1}', "json", "line 1"),
        ("/a.yml", "", "a: 1\n b: 2\n", "yaml", "line 2"),
        ("/a.yaml", "", "a: !Ref b\r\n---\r\nc: &c [1]\r\nd: *c", "yaml", ""),
        ("/a.yaml", "", "a: \udcff", "yaml", "character"),
        ("/a.toml", "", "a = ", "toml", "Invalid"),
        ("/a.toml", "", "a." * 100 + "a = 1", "toml", "100 dotted parts"),
        ("/a.toml", "", "# " + "." * 50_001, "toml", "too long"),
        ("/a", "", "a." * 100 + "a = 1", "", ""),
        ("/a", "a = 1", "a = one", "toml", "line 1"),
        ("/a", "", "[db]\nport = 1", "toml", ""),
        ("/a", "", "[db]\nport = ", "toml", "Invalid"),
        ("/a", "[db]\nhost = one", "[db]\nhost = two", "", ""),
        ("/a.ini", "", "[db]\nhost = one", "", ""),
        ("/a/.env", "PORT=1", "PORT=1\nHOST=one", "", ""),
        ("/a", "", "{{ name }} is up", "", ""),
        ("/a", "", "[one, two]\n", "json", "line 1"),
        ("/a", "\ufeff[1]", "\ufeff[1,", "json", "line 1"),
        ("/json", "", "user=ann: plain text", "", ""),
    ],
    ids=lambda each: ascii(each[:20]),
)
def test_a_value_is_checked_as_what_it_should_be(
    key: str, before: str, text: str, form: str, says: str
) -> None:
    assert format_of(key, text, before) == form
    found = warning(form, text) if form else ""
    assert says in found and bool(found) == bool(says)
