"""Keeps the threads of recipes out of uWSGI's master, which loads the application before it forks.

May know: uWSGI's module, if this process has one. That master does not expect threads. It forks while they
wait for the interpreter's lock, which may freeze a worker. At a reload it closes their descriptors, and
libzmq then aborts it.
"""

import os
import sys
from collections.abc import Callable

lazy from uwsgidecorators import postfork

from kvstore.client.fork import notice_fork
from kvstore.client.logger import client_log


def is_uwsgi_master() -> bool:
    uwsgi = sys.modules.get("uwsgi")
    return hasattr(uwsgi, "masterpid") and uwsgi.masterpid() == os.getpid()  # type: ignore[union-attr]


def leave_to_workers(start: Callable[[], None]) -> bool:
    """In uWSGI's master, lets each worker call `start` after its fork. Returns whether they will."""
    if not is_uwsgi_master():
        return False
    try:
        after_fork = postfork
    except ImportError:
        remedy = "install uwsgidecorators, or give uWSGI --lazy-apps"
        client_log().warning("event=thread_in_uwsgi_master effect=%r remedy=%r", "a reload may fail", remedy)
        return False

    def in_worker() -> None:
        notice_fork()
        start()

    after_fork(in_worker)  # others would replace a hook that is set directly
    return True
