"""The console: what was typed into it, and how it shows escape sequences. Nothing here waits."""

import ctypes
import msvcrt
import struct
import sys
from ctypes import wintypes
from typing import Final

assert sys.platform == "win32"

_RECORD: Final = struct.Struct("<H2xi6xH4x")  # of INPUT_RECORD: its kind, whether a key went down, its text
_KEY: Final = 1
_MOST_RECORDS: Final = 1024
_STANDARD_OUTPUT, _INTERPRETS_ESCAPES = -11, 0x4

_kernel = ctypes.WinDLL("kernel32")
_kernel.GetStdHandle.restype = wintypes.HANDLE


def _input() -> wintypes.HANDLE:
    return wintypes.HANDLE(msvcrt.get_osfhandle(sys.stdin.fileno()))


def is_console(descriptor: int) -> bool:
    handle = wintypes.HANDLE(msvcrt.get_osfhandle(descriptor))
    return bool(_kernel.GetConsoleMode(handle, ctypes.byref(wintypes.DWORD())))


def typed() -> bytes:
    """Returns the keys, and leaves them there. Enter is a carriage return. Empty without a console."""
    records, count = ctypes.create_string_buffer(_RECORD.size * _MOST_RECORDS), wintypes.DWORD()
    _kernel.PeekConsoleInputW(_input(), records, _MOST_RECORDS, ctypes.byref(count))
    found = _RECORD.iter_unpack(records.raw[: _RECORD.size * count.value])
    return bytes(min(code, 0xFF) for kind, is_down, code in found if kind == _KEY and is_down and code)


def forget_typed() -> None:
    _kernel.FlushConsoleInputBuffer(_input())


def allow_escapes() -> None:
    """Windows Terminal always does, but the older console would show them as text."""
    output, mode = wintypes.HANDLE(_kernel.GetStdHandle(_STANDARD_OUTPUT)), wintypes.DWORD()
    if _kernel.GetConsoleMode(output, ctypes.byref(mode)):
        _kernel.SetConsoleMode(output, mode.value | _INTERPRETS_ESCAPES)
