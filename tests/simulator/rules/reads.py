"""The rules for each read index (dissertation 6.4).

It is committed, and no lower than what any leader had committed when the read began. Its leader has
committed in its own term, and has heard that a majority still followed it after the read began.
"""

from typing import Any

from raft.core import messages as m
from raft.core.entries import Index
from tests.simulator.rules.ledger import Asked, Directory, are_majority
lazy from tests.simulator.rules.witness import Witness


class Reads:
    """Owned by one witness."""

    def __init__(self, witness: Witness) -> None:
        self._witness = witness
        self._ledger = witness.ledger
        self._asked: dict[int, Asked] = {}  # by context

    def _now(self) -> Asked:
        founding = self._witness.directory.founding
        return Asked(next(self._ledger.moments), len(founding.committed) if founding else 0)

    def asked(self, context: int) -> None:
        self._asked[context] = self._now()

    def heard(self, sender: Directory, message: Any) -> None:
        reign, kind = self._witness.reign, type(message)
        if (
            reign is None
            or kind not in (m.HeartbeatResponse, m.ReadIndexRequest)
            or message.term != reign.term
        ):
            return
        if kind is m.HeartbeatResponse:
            moment = reign.answered_at.get((sender, message.round), 0)
        else:
            moment = self._ledger.requests[sender.name, message.context].moment
        reign.followed_at[sender] = max(moment, reign.followed_at.get(sender, 0))

    def said(self, to: str, message: Any) -> None:
        witness, ledger, kind = self._witness, self._ledger, type(message)
        if kind is m.HeartbeatResponse:
            if (reign := ledger.reigns.get((witness.sender, message.term))) is not None:
                reign.answered_at[witness.directory, message.round] = next(ledger.moments)
        elif kind is m.ReadIndexRequest:
            ledger.requests.setdefault((witness.directory.name, message.context), self._now())
        elif kind is m.ReadIndexResponse:
            self._check_given(ledger.requests[to, message.context], message.read_index)

    def granted(self, contexts: list[int], index: Index) -> None:
        witness = self._witness
        witness.look()
        for context in contexts:
            asked = self._asked.pop(context, None) or self._now()  # or it is granted within read_index()
            if type(answer := witness.message) is not m.ReadIndexResponse:
                self._check_given(asked, index)
                continue
            request = self._ledger.requests[witness.directory.name, answer.context]
            if request.moment < asked.moment or index < answer.read_index:
                raise witness.broken(f"takes the read index {index}, which no leader gave for this read")

    def _check_given(self, asked: Asked, index: Index) -> None:
        witness, reign = self._witness, self._witness.reign
        what = f"gives the read index {index}"
        if reign is None:
            raise witness.broken(f"{what}, and does not lead")
        if not asked.committed_index <= index <= len(reign.founding.committed):
            raise witness.broken(f"{what}; {asked.committed_index} was committed when the read began")
        if index <= len(reign.inherited):
            raise witness.broken(f"{what} before it has committed in its term")
        followers = [each for each, moment in reign.followed_at.items() if moment >= asked.moment]
        if not are_majority(witness.configuration(), [witness.directory, *followers]):
            raise witness.broken(f"{what}, and only {followers} have followed it since the read began")
