"""All threads of a program encode transactions with one packer, so nothing may run while that packs."""

from __future__ import annotations

import gc

from kvstore.client import Compare
from kvstore.protocol.transaction_encoding import encode_list


def test_a_garbage_collection_that_lets_another_thread_encode_mixes_no_compares():
    """Wherever Python collects, a finalizer may let other threads run."""
    ours, theirs = [Compare.value("/a", "=", "1")] * 50, [(7, b"/b")]
    right, meanwhile = (encode_list(ours), encode_list(theirs)), set()

    def other_thread(*_):
        meanwhile.add(encode_list(theirs))
        kept.append([[] for _ in range(3)])  # so that the next allocation starts a collection

    kept, thresholds = [], gc.get_threshold()
    gc.callbacks.append(other_thread)
    gc.set_threshold(1)
    try:
        found = {encode_list(ours) for _ in range(20)}
    finally:
        gc.set_threshold(*thresholds)
        gc.callbacks.remove(other_thread)
    assert (found, meanwhile) == ({right[0]}, {right[1]})
