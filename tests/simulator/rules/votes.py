"""The rules for each campaign, each vote and each election won. They hold in transfers, too."""

from typing import Any

from raft.core import messages as m
from raft.core.entries import Index, Term
from tests.simulator.rules.ledger import Campaign, Directory, are_majority, counts
lazy from tests.simulator.rules.witness import Witness


class Votes:
    """Owned by one witness."""

    def __init__(self, witness: Witness) -> None:
        self._witness = witness
        self._received: dict[Term, set[Directory]] = {}

    def heard(self, sender: Directory, message: Any) -> None:
        if type(message) is m.VoteResponse and message.granted:
            self._received.setdefault(message.term, set()).add(sender)

    def said(self, to: str, message: Any) -> None:
        witness, kind = self._witness, type(message)
        log, asked = witness.core.log, witness.message
        if kind is m.RequestVote:
            own = Campaign(witness.directory.founding, witness.configuration())
            witness.ledger.campaigns[witness.directory, message.term] = own
            self._check_right("campaigns", own)
            if (message.last_term, message.last_index) != (log.last_term, log.last_index):
                raise witness.broken(f"campaigns with {message}, and its log ends otherwise")
        elif kind is m.RequestPreVote and message.term:  # with term 0, an empty node asks who knows it
            self._check_right("would campaign", Campaign(witness.directory.founding, witness.configuration()))
        elif kind is m.VoteResponse and message.granted:
            if type(asked) is not m.RequestVote or asked.term != message.term:
                raise witness.broken(f"votes for {to}, which has not asked in this term")
            self._check_right(f"votes for {to}", witness.ledger.campaigns[witness.sender, asked.term])
            self._check_logs(f"votes for {to}", asked)
            witness.trace.say(witness.directory.name, "voted", f"for {to}")
        elif kind is m.PreVoteResponse and message.granted and message.term:
            self._check_logs(f"would vote for {to}", asked)

    def _check_right(self, what: str, campaign: Campaign, end: Index | None = None) -> None:
        """A directory has a vote under a configuration with its storage id, and in a founding."""
        witness, directory = self._witness, self._witness.directory
        own = witness.configuration(end)
        if directory.founding is None:
            founds = campaign.founding is None and directory.name in own.voters - own.storage_ids.keys()
            if founds and not directory.was_sent_a_root:
                return
        elif witness.is_bound and campaign.founding is not directory.founding:
            raise witness.broken(f"{what}, of another founding")
        if campaign.configuration.storage_ids.get(directory.name) == directory.storage_id:
            return  # its own log may not have reached that entry
        if directory.name in own.removed:  # it may be needed until that is committed (dissertation 4.2.2)
            own = witness.configuration(witness.core.configurations.last_index - 1)
        if not counts(own, directory):
            raise witness.broken(f"{what} without its storage id in {own.encode()}")

    def _check_logs(self, what: str, asked: m.RequestVote | m.RequestPreVote) -> None:
        """Raft §5.4.1."""
        log = self._witness.core.log
        own, other = (log.last_term, log.last_index), (asked.last_term, asked.last_index)
        if other < own:
            raise self._witness.broken(f"{what}, whose log is behind: {other} against {own}")

    def sent(self, to: str, message: Any) -> None:
        """One vote in a term, over all lives of a directory (Raft §5.2)."""
        directory = self._witness.directory
        if type(message) is m.RequestVote:
            to = directory.name
        elif type(message) is not m.VoteResponse or not message.granted:
            return
        if directory.votes.setdefault(message.term, to) != to:
            raise self._witness.broken(f"votes for {to} after {directory.votes[message.term]}")

    def check_won(self, end: Index) -> None:
        """This node has begun to lead, with a log that ended at `end`."""
        witness = self._witness
        founding, configuration = witness.directory.founding, witness.configuration(end)
        self._check_right("leads", Campaign(founding, configuration), end)
        electors = {witness.directory, *self._received.get(witness.core.term, ())}
        if not are_majority(configuration, electors, found=founding is None):
            named = sorted(map(repr, electors))
            raise witness.broken(f"is elected by {named}, which are no majority of {configuration.encode()}")
