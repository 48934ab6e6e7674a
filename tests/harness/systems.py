"""What tests of the client do differently on Windows. `tests/selection.py` leaves whole tests out."""

import os
import signal
import sys
lazy import resource

IS_POSIX = sys.platform != "win32"
OWN_SIGNAL = signal.SIGUSR1 if IS_POSIX else signal.SIGBREAK  # neither pytest nor asyncio handles it


def signal_this_process(number: int) -> None:
    """Lets the main thread run the handler. Any thread may call this."""
    if IS_POSIX:
        os.kill(os.getpid(), number)
    else:
        signal.raise_signal(number)  # os.kill() would end the process


def allow_all_files() -> None:
    """Raises this process's limit on open files as far as it may. Windows has no such limit for sockets."""
    if IS_POSIX:
        most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        most = 10240 if most == resource.RLIM_INFINITY else most  # macOS refuses its own hard limit
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def forbid_core_files() -> None:
    if IS_POSIX:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
