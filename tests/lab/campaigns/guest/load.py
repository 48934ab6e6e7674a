"""What clients beside the guest do to a cluster in it."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from assentd import Client, MaybeApplied, NotApplied, SpaceExceeded
from tests.harness.waiting import wait_for
from tests.lab.campaigns.guest.machine import SLOW_SECONDS, Guest

WRITERS, WRITES = 8, 500
LARGE_BYTES = 500_000


def connect(keys: str, address: str) -> Client:
    return Client([f"tcp://{address}:7001"], keys=keys, timeout_seconds=SLOW_SECONDS)


def lose_power_amid_writes(guest: Guest, client: Client, last_lines: str = "") -> dict[bytes, bytes]:
    """Returns the acknowledged writes. The guest runs `last_lines` just before the power fails."""
    written, is_over = {}, threading.Event()

    def write():
        while not is_over.wait(0.05):
            key, value = f"/written/{os.urandom(8).hex()}".encode(), os.urandom(1000)
            with suppress(MaybeApplied, NotApplied):
                client.put(key, value, timeout_seconds=5)
                written[key] = value

    with ThreadPoolExecutor(WRITERS) as threads:
        writers = [threads.submit(write) for _ in range(WRITERS)]
        try:
            wait_for(lambda: len(written) >= WRITES, "the writes", seconds=SLOW_SECONDS)
            guest.run(last_lines)
            guest.lose_power()
        finally:
            is_over.set()
    for writer in writers:
        writer.result()
    return written


def check_writes(client: Client, written: dict[bytes, bytes]) -> str:
    stored = {item.key: item.value for page in client.pages("/written/") for item in page}
    assert not (lost := written.items() - stored.items()), f"{len(lost)} of {len(written)} writes are lost"
    return f"all {len(written)} acknowledged writes are there"


def fill(client: Client, limit_mib: int) -> str:
    """Puts values until they are refused, and reads them all."""
    count = 0
    with suppress(SpaceExceeded):
        while count * LARGE_BYTES < limit_mib << 20:
            client.put(f"/full/{count}", os.urandom(LARGE_BYTES))
            count += 1
    stored_mib = count * LARGE_BYTES >> 20
    assert limit_mib / 8 < stored_mib < limit_mib, f"the store took {stored_mib} MiB of {limit_mib}"
    assert sum(1 for page in client.pages("/full/") for _ in page) == count
    return f"puts are refused at {stored_mib} MiB of {limit_mib}"
