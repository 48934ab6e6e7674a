"""How long a crowd pauses, by a clock that only its messages move."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from kvstore.etcd import pauses
from kvstore.etcd.proto.messages import WatchCreateRequest
from kvstore.etcd.services.watcher import Watcher


@pytest.mark.parametrize(
    ("crowd", "revisions", "fan_out_seconds", "pause_seconds"),
    [
        pytest.param(1000, 1, 5.0, 0.25, id="a lone change"),
        pytest.param(100, 20, 5.0, 0.1, id="a small crowd"),
        pytest.param(300, 50, 0.03, 0.3, id="a quick fan-out"),
        pytest.param(300, 3, 0.1, 0.5, id="a slow fan-out"),
        pytest.param(300, 20, 5.0, 1.0, id="the limit"),
    ],
)
def test_a_crowd_has_one_pause_after_its_last_write(crowd, revisions, fan_out_seconds, pause_seconds):
    written = []

    async def scenario():
        loop, outlet = asyncio.get_running_loop(), Mock(proxy=SimpleNamespace(pauses=pauses.Pauses()))
        with patch.object(loop, "call_later") as timers:
            for _ in range(crowd):
                loop.call_soon(written.append, fan_out_seconds / crowd)
                Watcher(outlet, 0, None, WatchCreateRequest(), 0, 0)._begin_pause(crowd, revisions)
            for _ in range(3):
                await asyncio.sleep(0)
        return [each.args[0] for each in timers.call_args_list]

    with patch.object(pauses, "monotonic", lambda: sum(written)):
        assert asyncio.run(scenario()) == [pytest.approx(pause_seconds), pauses.LOOK_SECONDS]
