"""Opens the page in the browser, and reads what it shows."""

from pathlib import Path

from tests.system.web.browser import Browser

FAINT = (Path(__file__).parent / "faint_texts.js").read_text()
MARKUP = "<img src=x onerror=alert(1)>"


def text_of(browser: Browser, selector: str) -> str:
    """Waits for the element."""
    return str(browser.wait_for(f"document.querySelector({selector!r})?.innerText"))


def open_page(browser: Browser, address: str) -> None:
    """Tries until the server listens."""
    for _ in range(1200):
        if "errorText" not in browser.call("Page.navigate", url=address):
            return
        browser.run("new Promise((done) => setTimeout(done, 50))")
    raise AssertionError(f"nobody serves {address}")


def rows_of(browser: Browser, caption: str) -> list[list[str]]:
    rows = f"[...document.querySelectorAll('[aria-label=\"{caption}\"] tbody tr')]"
    browser.wait_for(f"{rows}.length")
    return browser.run(f"{rows}.map((row) => [...row.cells].map((cell) => cell.innerText))")


def is_in_sight(selector: str) -> str:
    place = f"document.querySelector({selector!r})?.getBoundingClientRect()"
    return f"((it) => it?.top >= -1 && it.top < innerHeight - 20 && it.right <= innerWidth)({place})"
