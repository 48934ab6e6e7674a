"""The one rule for the names of nodes: settings, requests and restored directories all use it.

A name appears in paths, log lines, lists such as `n1=tcp://…,n2=…` and terminals. So it has no character that
means something there. Host names are valid, even with their domain. Names are case-sensitive.
"""

import re
from typing import Final

LONGEST_NAME: Final = 200  # a longer name would not fit in a node's files
EXPECTED: Final = f"1 to {LONGEST_NAME} of a-z, A-Z, 0-9, '-', '_' and '.', and no '.' at the beginning"

_NAME: Final = re.compile(rf"[A-Za-z0-9_-][A-Za-z0-9._-]{{0,{LONGEST_NAME - 1}}}")


def is_name(text: str) -> bool:
    """Can a node have this name?"""
    return _NAME.fullmatch(text) is not None
