"""For all tests: Ctrl-C works in them, and in what they start. Fixtures for tests of several folders."""

import gc
import os
import signal
import sys
from collections.abc import Iterator

import hypothesis
import pytest

lazy from tests.harness.client_clock import ClientClock

# A shell ignores SIGINT for what a script runs in the background, and that is inherited.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# By default, Hypothesis fails an example that takes long. No test judges a duration.
hypothesis.settings.register_profile(
    "untimed",
    hypothesis.settings.default,
    deadline=None,
    suppress_health_check=[hypothesis.HealthCheck.too_slow],
)
hypothesis.settings.load_profile("untimed")

# Images for containers often set this. Then each of some thousand processes would compile its modules anew.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """The plugin that shuffles prints its seed only in the header, which `-q` hides."""
    seed = config.getoption("random_order_seed", "default:")
    if config.getoption("random_order_enabled", False) or not seed.startswith("default:"):
        terminalreporter.line(f"To repeat this order: --random-order-seed={seed.removeprefix('default:')}")


@pytest.fixture(scope="session", autouse=True)
def _own_options() -> None:
    """The options of this run must not reach a pytest that a test starts."""
    os.environ.pop("PYTEST_ADDOPTS", None)


@pytest.fixture(scope="module", autouse=True)
def _short_collections() -> Iterator[None]:
    """Hides pytest's objects, and those of earlier files, from the garbage collector.

    A look at all of them stops each server and client in this process, for seconds on a busy machine.
    """
    gc.freeze()
    yield
    gc.collect()


@pytest.fixture(autouse=True)
def _outages_are_logged() -> Iterator[None]:
    """The commands of the servers set this for their whole process, and some tests run them in this one."""
    yield
    if logger := sys.modules.get("kvstore.client.logger"):
        logger.quiet_outage_seconds = 0.0


@pytest.fixture
def sighup() -> Iterator[None]:
    """Lets SIGHUP reach the programs that a test starts, even under nohup.

    A program inherits that a signal is ignored, but not a handler. So pytest itself still outlives a hangup.
    """
    before = signal.getsignal(signal.SIGHUP)
    if before is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)
    yield
    signal.signal(signal.SIGHUP, before)


@pytest.fixture
def client_clock(monkeypatch: pytest.MonkeyPatch) -> Iterator[ClientClock]:
    """Keeps a stall of the machine from using up the deadline of a call."""
    clock = ClientClock(monkeypatch)
    yield clock
    assert not clock.has_given_up(), "the clock stood for an answer that never came"
