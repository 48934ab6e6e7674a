"""What the site shows differently than a forge does; mkdocs.yml names this file."""

from __future__ import annotations

import re


def on_page_markdown(markdown: str, **_: object) -> str:
    """Leaves only the language after an opening fence: tests of the documentation read the other words."""
    return re.sub(r"^(```\w+) .*$", r"\1", markdown, flags=re.MULTILINE)


def on_page_content(html: str, **_: object) -> str:
    """Shows `RangeResult` for `on_demand.RangeResult`: users import it without that alias of the source."""
    return html.replace('<span class="n">on_demand</span><span class="o">.</span>', "")
