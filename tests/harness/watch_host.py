"""A host for a watch hub that runs without a node."""

from itertools import count


class FakeHost:
    """A second passes whenever its clock is read, so no stream pauses. A test may replace both functions."""

    def __init__(self) -> None:
        self.node = ""
        self.now = count(0.0).__next__
        self.is_behind = lambda: False
