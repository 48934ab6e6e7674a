"""A snapshot brings changes that the hub never sees, so it wakes every waiting request."""

from unittest.mock import Mock

from kvstore.watch.hub import WatchHub
from tests.harness.watch_host import FakeHost


def test_a_waiter_reads_on_from_before_the_snapshot():
    hub, waiter = WatchHub(1, FakeHost()), Mock(key=b"/a", is_prefix=True)
    hub.revision = 5
    hub.wait_list.add(waiter)
    assert hub.most_concerned
    hub.restart(90)
    assert (hub.wait_list.woken, waiter.quiet_until, hub.most_concerned) == ([waiter], 5, 0)
