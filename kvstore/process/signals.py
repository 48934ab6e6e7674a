"""Decides which signals stop a node, `assent etcd` or `assent http`, and logs the others that they get.

SIGHUP has two meanings: a terminal sends it when it closes, and an operator sends it to reload settings.
"""

import logging
import os
import signal

log = logging.getLogger("assent.signals")


def stopping_signals() -> set[signal.Signals]:
    """Returns the signals that stop this program, and installs a handler that logs the others.

    SIGHUP stops only a program that was started in a terminal, and not one that was started by nohup.
    """
    stopping = {signal.SIGTERM, signal.SIGINT}
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN and _has_terminal():
        stopping.add(signal.SIGHUP)
    for number in {signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2} - stopping:
        signal.signal(number, _log_ignored)
    return stopping


def _log_ignored(number: int, _frame: object) -> None:
    name = signal.Signals(number).name
    log.warning("signal=%s ignored: settings are read only at the start, so new ones need a restart", name)


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDWR))
    except OSError:
        return False
    return True
