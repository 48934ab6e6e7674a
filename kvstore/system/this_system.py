"""All that clients and commands need of the operating system, where Windows differs from the others.

May know: `kvstore.system.posix` and `kvstore.system.windows`. Each system loads only its own, and mypy checks
both against their users. `kvstore/system/posix/calls.py` says what each name does. No other file of a client
or a command asks which system it runs on. Large parts load at first use, because users notice the start-up
time of a command.
"""

import sys
from collections.abc import Mapping
from typing import Any, Final
lazy from asyncio import AbstractEventLoop

lazy from kvstore.errors import SystemUnsupported
lazy from raft.disk.file_system import Files

if sys.platform == "win32":
    from kvstore.system.windows import calls
    lazy from kvstore.system.windows.backups import BackupFiles
    lazy from kvstore.system.windows.commands import ChildCommand as ChildCommand
    lazy from kvstore.system.windows.commands import ForegroundGuard as ForegroundGuard
    lazy from kvstore.system.windows.sockets import ReadersInThread

    type Readers = AbstractEventLoop | ReadersInThread
else:
    from kvstore.system.posix import calls
    lazy from kvstore.system.posix.child_command import ChildCommand as ChildCommand
    lazy from kvstore.system.posix.lock_guard import ForegroundGuard as ForegroundGuard

    type Readers = AbstractEventLoop

IS_POSIX: Final = sys.platform != "win32"

# Waiting
LONGEST_WAIT_SECONDS: Final = calls.LONGEST_WAIT_SECONDS
READABLE: Final = calls.READABLE
has_poll = calls.has_poll
new_poll = calls.new_poll
readers_of = calls.readers_of
has_ended = calls.has_ended
socket_file_family = calls.socket_file_family
event_class = calls.event_class
acquire = calls.acquire

# Files
create_file = calls.create_file
sync_file = calls.sync_file
sync_folder = calls.sync_folder
folder_lock = calls.folder_lock
scratch_path = calls.scratch_path
is_public = calls.is_public
read_from_start = calls.read_from_start
begins_as_path = calls.begins_as_path

# This process
host_name = calls.host_name
after_fork = calls.after_fork
bytes_of = calls.bytes_of
text_of = calls.text_of
has_rewriting_shell = calls.has_rewriting_shell
prepare_output = calls.prepare_output
is_terminal = calls.is_terminal
is_null_device = calls.is_null_device
is_broken_pipe = calls.is_broken_pipe
take_typed_line = calls.take_typed_line

# Commands that it starts
MAX_VARIABLE_BYTES: Final = calls.MAX_VARIABLE_BYTES
CODE_VARIABLES: Final = calls.CODE_VARIABLES
leaving_signals = calls.leaving_signals
suits_environment = calls.suits_environment
environment_with = calls.environment_with
startable = calls.startable


def require_posix(what: str, remedy: str = "") -> None:
    """Raises SystemUnsupported on Windows. Without a `remedy`, its advice is WSL or a container."""
    if not IS_POSIX:
        raise SystemUnsupported(what, remedy)


def child_command(command: tuple[str, ...], environment: Mapping[Any, Any], **ending: Any) -> ChildCommand:
    """Returns a command that runs during a `with` block, and ends with all its descendants."""
    return ChildCommand(command, environment, **ending)


def foreground_guard(*, is_command_only: bool) -> ForegroundGuard:
    """Returns what runs a command while a lock is held, and ends it before another client may hold that."""
    if sys.platform == "win32":
        return ForegroundGuard()
    else:
        return ForegroundGuard(is_command_only=is_command_only)


def backup_files(usual: Files) -> Files:
    """Returns the calls by which a backup is written or read. `usual` has those of POSIX."""
    if sys.platform == "win32":
        return BackupFiles()
    else:
        return usual
