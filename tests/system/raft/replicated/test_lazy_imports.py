"""PYTHON_LAZY_IMPORTS=all changes nothing about the types that a replicated class can store."""

import subprocess
import sys

from tests.harness.waiting import WAIT_SECONDS

SHOP = """
import sys
from raft import Replicated
from raft.replicated.calls import Calls
from model import Order as Booking
from missing import Nothing
lazy from optional import Heavy

class Shop(Replicated): pass

print(sorted({"Booking", "Order", "Heavy"} & Calls(Shop).values.by_name.keys()), "optional" in sys.modules)
"""


def test_imports_without_the_word_lazy_are_resolved_and_no_others(tmp_path):
    for module, name in ("model", "Order"), ("optional", "Heavy"):
        (tmp_path / f"{module}.py").write_text(f"import enum\nclass {name}(enum.Enum):\n    ONE = 1\n")
    (tmp_path / "shop.py").write_text(SHOP)
    words = [sys.executable, "-X", "lazy_imports=all", "shop.py"]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert done.stdout == "['Booking', 'Order'] False\n", done.stderr
