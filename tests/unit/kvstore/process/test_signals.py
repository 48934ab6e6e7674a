"""Whether SIGHUP stops a program. cli/test_node.py sends signals to real nodes."""

import signal

import pytest

from kvstore.process import signals


@pytest.mark.parametrize(("inherited", "stops"), [(signal.SIG_DFL, True), (signal.SIG_IGN, False)])
def test_a_program_ends_with_its_terminal_unless_nohup_started_it(monkeypatch, inherited, stops):
    with monkeypatch.context() as patched:
        patched.setattr(signals, "_has_terminal", lambda: True)
        patched.setattr(signal, "getsignal", lambda number: inherited)
        patched.setattr(signal, "signal", lambda *_: None)
        assert (signal.SIGHUP in signals.stopping_signals()) == stops
