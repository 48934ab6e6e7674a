"""What the site shows differently than a forge does; mkdocs.yml names this file."""

import re
from typing import Any


def on_page_markdown(markdown: str, page: Any, **_: object) -> str:
    """Gives each class of the client's reference a heading, and each error its bases.

    A class for asyncio shows no methods, because they stand at its blocking twin.
    Also leaves only the language after an opening fence: tests of the documentation read the other words.
    """
    show_bases = page.file.src_uri.endswith("client/errors.md")
    heading = "show_root_heading: true, show_root_full_path: false"

    def with_options(found: re.Match[str]) -> str:
        members = ", members: false, inherited_members: false" if found[1].startswith("Async") else ""
        return f"{found[0]}\n    options: {{{heading}, show_bases: {show_bases}{members}}}"

    markdown = re.sub(r"^::: kvstore\.client\.(\w+)$", with_options, markdown, flags=re.MULTILINE)
    return re.sub(r"^(```\w+) .*$", r"\1", markdown, flags=re.MULTILINE)


def on_page_content(html: str, **_: object) -> str:
    """Shows `RangeResult` for `on_demand.RangeResult`: users import it without that alias of the source."""
    return html.replace('<span class="n">on_demand</span><span class="o">.</span>', "")
