"""Releases of one small class."""

from raft import Replicated, command, query


class Seats(Replicated):
    def __init__(self):
        self.sold = {}

    @command
    def sell(self, seat, buyer):
        if not self.accepts(buyer):
            raise ValueError("no such name")
        if seat in self.sold:
            raise ValueError("taken")
        self.sold[seat] = self.written(buyer)

    def accepts(self, buyer):
        return buyer.isalpha()

    def written(self, buyer):
        return buyer

    @query
    def state(self):
        return self.sold


class Lenient(Seats):
    """Old calls have other outcomes."""

    def accepts(self, buyer):
        return True


class Shouting(Seats):
    """Old calls have the same outcomes and another effect. An attribute more must not hide that."""

    def __init__(self):
        super().__init__()
        self.notes = ["new"]

    def written(self, buyer):
        return buyer.upper()
