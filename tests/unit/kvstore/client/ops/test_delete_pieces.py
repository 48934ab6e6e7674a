"""A delete in pieces needs no large answer, which a node without memory refuses."""

import msgpack
import pytest

from kvstore import errors
from kvstore.client.ops.tree import delete_steps


def test_a_refused_page_is_asked_for_again_with_fewer_keys():
    steps = delete_steps([(b"a", b"b")])
    next(steps)
    assert 20_000 in msgpack.unpackb(steps.throw(errors.TooLarge("many")).body)
    for limit in 400, 12:
        assert limit in msgpack.unpackb(steps.throw(errors.Overloaded("busy")).body)
    with pytest.raises(errors.Overloaded):
        steps.throw(errors.Overloaded("busy"))
