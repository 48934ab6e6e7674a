"""Checks that libzmq can start in this process. Knows descriptors and threads, nothing of ZeroMQ.

The first socket of a context starts the threads of libzmq, and each thread opens descriptors. If the process
has none left, libzmq aborts it. So call `check_start` before that socket is made.
"""

import errno
import os
import threading


def check_start(io_threads: int) -> None:
    """Raises OSError if the process has no room for the threads of a context."""
    wanted = io_threads + 1  # libzmq closes sockets in a thread of its own
    opened: list[int] = []
    is_over = threading.Event()
    threads = [threading.Thread(target=is_over.wait, daemon=True) for _ in range(wanted)]
    started: list[threading.Thread] = []
    try:
        while len(opened) < 2 * wanted:
            opened += os.pipe()
        for thread in threads:
            thread.start()
            started.append(thread)
    except RuntimeError as error:
        raise OSError(
            errno.EAGAIN, "no thread can be started: there are too many processes or threads"
        ) from error
    finally:
        is_over.set()
        for descriptor in opened:
            os.close(descriptor)
        for thread in started:
            thread.join()
