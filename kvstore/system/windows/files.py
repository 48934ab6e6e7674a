"""Files that only their owner can read. Windows ignores a mode: a file inherits its folder's rights."""

import ctypes
import msvcrt
import os
import sys
from ctypes import byref, wintypes
from functools import cache
from typing import Final

assert sys.platform == "win32"

# The system, administrators and this user, and nothing inherited. Not "the owner": what a user makes in an
# elevated console is owned by the administrators, and the same user could not read it in any other.
_RIGHTS: Final = "D:P(A;;FA;;;SY)(A;;FA;;;BA)(A;;FA;;;{user})"
_QUERY, _TOKEN_USER, _ACCESS_LIST = 0x8, 1, 0x4
_WRITE, _SHARE_ALL, _OPEN_EXISTING, _ALSO_FOLDERS = 0x4000_0000, 0x7, 3, 0x0200_0000
_READ_AND_WRITE: Final = 0xC000_0000
_OTHERS_READ_AND_RENAME: Final = 0x1 | 0x4
_CREATE_NEW, _OPEN_ALWAYS = 1, 4
_IN_USE: Final = 32

_kernel = ctypes.WinDLL("kernel32", use_last_error=True)
_kernel.CreateFileW.restype = ctypes.c_ssize_t
_security = ctypes.WinDLL("advapi32", use_last_error=True)


class _Security(ctypes.Structure):
    _fields_ = (("size", wintypes.DWORD), ("rights", wintypes.LPVOID), ("is_inherited", wintypes.BOOL))


def _check(result: int) -> None:
    if not result:
        raise ctypes.WinError(ctypes.get_last_error())


@cache
def _private_rights() -> wintypes.LPVOID:
    """Returns a security descriptor, which is never freed."""
    token, name, rights = wintypes.HANDLE(), wintypes.LPWSTR(), wintypes.LPVOID()
    user, size = (wintypes.LPVOID * 32)(), wintypes.DWORD()  # a pointer to the user's id, and room for that
    _check(_security.OpenProcessToken(wintypes.HANDLE(-1), _QUERY, byref(token)))  # of this process
    try:
        _check(_security.GetTokenInformation(token, _TOKEN_USER, user, ctypes.sizeof(user), byref(size)))
    finally:
        _kernel.CloseHandle(token)
    _check(_security.ConvertSidToStringSidW(wintypes.LPVOID(user[0]), byref(name)))
    text = _RIGHTS.format(user=name.value)
    _check(_security.ConvertStringSecurityDescriptorToSecurityDescriptorW(text, 1, byref(rights), None))
    return rights


def _rights_of(path: str) -> ctypes.Array[ctypes.c_char]:
    rights, size = ctypes.create_string_buffer(1 << 17), wintypes.DWORD()  # no list has more than 64 KiB
    _check(_security.GetFileSecurityW(path, _ACCESS_LIST, rights, len(rights), byref(size)))
    return rights


def open_private(path: str, *, must_be_new: bool, like: str = "") -> int:
    """Opens a file as its only writer. It can be renamed meanwhile. Raises BlockingIOError if it has one.

    A new file gets the access list of the file `like`, if that is named.
    """
    rights = _rights_of(like) if like else _private_rights()
    security = _Security(ctypes.sizeof(_Security), ctypes.cast(rights, wintypes.LPVOID), False)
    access, how = wintypes.DWORD(_READ_AND_WRITE), _CREATE_NEW if must_be_new else _OPEN_ALWAYS
    handle = _kernel.CreateFileW(path, access, _OTHERS_READ_AND_RENAME, byref(security), how, 0, None)
    if handle == -1:
        code = ctypes.get_last_error()
        raise BlockingIOError if code == _IN_USE else OSError(None, ctypes.FormatError(code), path, code)
    return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)


def sync_folder(path: str) -> None:
    """Makes the names in a folder durable, where the file system and this user's rights allow it."""
    handle = _kernel.CreateFileW(path, _WRITE, _SHARE_ALL, None, _OPEN_EXISTING, _ALSO_FOLDERS, None)
    if handle != -1:
        _kernel.FlushFileBuffers(wintypes.HANDLE(handle))
        _kernel.CloseHandle(wintypes.HANDLE(handle))
