"""Text that would control a terminal, and the check that none of it is printed."""

# A title for the window, a forged row, the one-byte form of ESC [, and text from right to left.
TRICKS = "\x1b]0;title\x07\n/forged\t\x9b2J\u202e"
WAIT_SECONDS = 60


def assert_is_text(shown: str) -> None:
    assert "]0;title" in shown
    assert not {"\x1b", "\x07", "\x9b", "\u202e"} & set(shown)
