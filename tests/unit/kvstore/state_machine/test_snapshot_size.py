"""The size of a snapshot is known before it is taken."""

from random import Random

import pytest

from kvstore.protocol import compact_body, prefix_range
from tests.unit.kvstore.state_machine.machine_log import Log


@pytest.mark.parametrize("value_bytes", [1, 100, 5000])
def test_a_snapshot_is_within_its_bounds(value_bytes):
    chance, log = Random(value_bytes), Log()
    for step in range(1, 1001):
        key = b"/%d" % chance.randrange(300)
        if step % 300 == 0:
            log.apply(compact_body(0, 0, 0, log.machine.revision - 50))
        elif chance.random() < 0.9:
            log.put(key, bytes(chance.randrange(value_bytes)))
        else:
            log.delete(*prefix_range(key))
        if step % 100 == 0:
            content, restored = b"".join(log.machine.snapshot()), Log().machine
            restorer = restored.restorer()
            restorer.feed(content)
            restorer.finish()
            for machine in (log.machine, restored):
                least_bytes, most_bytes = machine.snapshot_bounds()
                assert least_bytes <= len(content) <= most_bytes
                assert machine.store.older_size()[0] == sum(map(len, machine.store._older.values()))
