"""A process that can open no further file."""

import errno
import os
import resource
from collections.abc import Iterator
from contextlib import contextmanager

import pytest


@contextmanager
def no_descriptors_left() -> Iterator[tuple[int, int]]:
    """The soft limit of this process, which is reached; as it was afterwards."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    taken = [os.open(os.devnull, os.O_RDONLY)]
    highest = max(map(int, os.listdir("/dev/fd")))  # earlier tests may have left some open, with gaps
    limit = (highest + 8, before[1])
    resource.setrlimit(resource.RLIMIT_NOFILE, limit)
    try:
        with pytest.raises(OSError, match=os.strerror(errno.EMFILE)):
            while True:
                taken.append(os.dup(taken[0]))
        yield limit
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
        for descriptor in taken:
            os.close(descriptor)
