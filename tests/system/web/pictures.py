"""Pictures of the page.

python -m tests.system.web.pictures DIR [STATE …]   many: phone and desktop, light and dark
python -m tests.system.web.pictures DIR --tour      logging in and editing, on a real cluster
python -m tests.system.web.pictures --docs          those of the documentation: `make screenshots`
"""

import base64
import json
import struct
import sys
import tempfile
import zlib
from collections.abc import Callable
from pathlib import Path

from tests.system.web.browser import Browser
from tests.system.web.login_site import Person, login_site
from tests.system.web.page_server import PageServer
from tests.system.web.pretended_clusters import CLUSTERS
from tests.system.web.store_server import StoreServer
from tests.system.web.tour import edit_and_undo
from tests.unit.project.tree import ROOT

SIZES = {"desktop": (1280, 800), "phone": (390, 844)}
# File, state, size, scheme.
DOCS = (("page", "member", (1000, 1060), "light"), ("page-phone", "well", (390, 600), "dark"))
DOCS_OF_TOUR = {
    "5-conflict": ROOT / "docs/figures/page-conflict.png",
    "9-undo": ROOT / "docs/figures/page-undo.png",
}


def tour(file_of: Callable[[str], Path | None], width: int, height: int, scheme: str = "light") -> None:
    """`file_of` returns where the picture of a step goes, if one is wanted."""
    with (
        tempfile.TemporaryDirectory() as directory,
        login_site(Path(directory)) as site,
        Person() as ann,
        Person() as bob,
    ):
        ann.look(width, height, scheme, is_phone=width < 500)
        edit_and_undo(site, ann, bob, lambda step: (file := file_of(step)) and ann.picture(file))


def main() -> None:
    if sys.argv[2:] == ["--tour"]:
        directory = Path(sys.argv[1])
        directory.mkdir(exist_ok=True)
        tour(lambda step: directory / f"desktop-{step}.png", *SIZES["desktop"])
        tour(lambda step: directory / f"phone-{step}.png", *SIZES["phone"], "dark")
        return
    if sys.argv[1:] == ["--docs"]:
        wanted = [(ROOT / "docs/figures" / f"{name}.png", *how, False) for name, *how in DOCS]
    else:
        directory = Path(sys.argv[1])
        directory.mkdir(exist_ok=True)
        wanted = [
            (directory / f"{state}-{size}-{scheme}.png", state, SIZES[size], scheme, True)
            for state in sys.argv[2:] or CLUSTERS
            for size in SIZES
            for scheme in ("light", "dark")
        ]
    with PageServer() as server, Browser() as browser:
        for file, state, (width, height), scheme, is_whole in wanted:
            server.observer.cluster = CLUSTERS[state]
            browser.look(width, height, scheme, is_phone=width < 500)
            browser.open(server.address)
            browser.wait_for("document.querySelectorAll('.curve').length == 5")
            browser.picture(file, whole=is_whole)
        if sys.argv[1:] == ["--docs"]:
            with StoreServer(3) as store:
                browser.look(1000, 900)
                browser.open(f"{store.address}#keys/app/config")
                browser.wait_for(
                    "!!document.querySelector('.difference') && !!document.querySelector('tbody')"
                )
                browser.picture(ROOT / "docs/figures/page-keys.png")
                browser.open("about:blank")  # before the server ends
            tour(DOCS_OF_TOUR.get, 1000, 720)
            for file in sorted((ROOT / "docs/figures").glob("*.png")):
                shrink(file, browser)
                print(f"{file} {file.stat().st_size >> 10} KiB")
    sys.exit("\n".join(browser.errors) or None)


def shrink(file: Path, browser: Browser) -> None:
    """Gives a PNG a palette of 256 colours. It looks the same, and has a third of the size."""
    code = Path(__file__).with_name("palette.js").read_text()
    found = browser.run(f"{code}({json.dumps(base64.b64encode(file.read_bytes()).decode())})")
    width, height = found["width"], found["height"]
    pixels = base64.b64decode(found["pixels"])
    rows = b"".join(b"\0" + pixels[row * width : (row + 1) * width] for row in range(height))
    parts = {
        b"IHDR": struct.pack(">IIBBBBB", width, height, 8, 3, 0, 0, 0),
        b"PLTE": bytes(found["palette"]),
        b"IDAT": zlib.compress(rows, 9),
        b"IEND": b"",
    }
    chunks = (
        struct.pack(">I", len(content)) + name + content + struct.pack(">I", zlib.crc32(name + content))
        for name, content in parts.items()
    )
    file.write_bytes(b"\x89PNG\r\n\x1a\n" + b"".join(chunks))


if __name__ == "__main__":
    main()
