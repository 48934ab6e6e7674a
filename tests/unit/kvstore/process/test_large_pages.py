"""Which memory of a process is to lie in large pages."""

from pathlib import Path

import pytest

from kvstore.process import memory
from kvstore.process.memory import PAGE_BYTES, regions, use_large_pages

MAPS = """\
00400000-00a00000 r-xp 00000000 08:01 100 /usr/bin/python3
01000000-01300000 rw-p 00000000 08:01 100 /usr/bin/python3
01300000-01a10000 rw-p 00000000 00:00 0 [heap]
7f0000000000-7f0000001000 ---p 00000000 00:00 0
7f0000001000-7f0000801000 rw-p 00000000 00:00 0
7f0001000000-7f0001600000 rw-p 00000000 00:00 0
7f0002100000-7f00022fffff rw-p 00000000 00:00 0
"""


def test_large_pages_are_for_objects_and_not_for_files_or_stacks() -> None:
    assert [list(region) for region in regions(MAPS)] == [
        [0x1400000, 0x1600000, 0x1800000],
        [0x7F0001400000, 0x7F0001200000, 0x7F0001000000],
    ]


def test_a_process_goes_on_whatever_its_system_says_to_large_pages() -> None:
    kept = [bytes([number % 256]) * 1000 for number in range(3 * PAGE_BYTES // 1000)]
    assert use_large_pages() >= 0
    assert all(value == bytes([number % 256]) * 1000 for number, value in enumerate(kept))


@pytest.mark.parametrize(
    ("choice", "is_allowed"), [("always [madvise] never", True), ("always madvise [never]", False)]
)
def test_an_administrator_can_forbid_large_pages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, choice: str, is_allowed: bool
) -> None:
    """The system itself makes them in spite of this choice, if a process asks for them at once."""
    asked: list[int] = []

    class Library:
        def __init__(self, _name: None) -> None:
            def madvise(address: int, _length: int, _advice: int) -> int:
                asked.append(address)
                return 0

            self.madvise = madvise

    monkeypatch.setattr(memory.ctypes, "CDLL", Library)
    monkeypatch.setattr(memory, "CHOICE", tmp_path / "enabled")
    (tmp_path / "enabled").write_text(f"{choice}\n")
    assert (use_large_pages() > 0) == is_allowed == bool(asked)
