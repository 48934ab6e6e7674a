"""A node of `assent up`, which ends soon after that command, even if somebody kills the command.

The node's standard input is a pipe that only the command holds open, and nobody writes to it.
"""

import os
import signal
import threading

from kvstore.cli import main


def _end_with_the_command() -> None:
    os.read(0, 1)  # returns when the pipe is closed
    # Sent to the main thread, because only then do its system calls notice the signal at once.
    signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)


if __name__ == "__main__":
    threading.Thread(target=_end_with_the_command, daemon=True).start()
    main()
