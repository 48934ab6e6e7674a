"""The states of a guard, and what a replica may do in each. Data only.

After a start, a replica goes from ASKING through REPLAYING to SERVING, and is ALONE in between while no peer
answers. A command that runs out of memory leads through DOUBTING and SETTLED, and then back. FENCED lasts
until the process ends.
"""

from enum import Enum


class State(Enum):
    """Says whether a replica applies the log, answers queries, stores snapshots, and proposes."""

    # fmt: off
    #           applies answers stores proposes
    ASKING    = False,  False,  False, False, "waits for the records of its peers"
    REPLAYING = True,   False,  False, False, "compares its replay with the records"
    ALONE     = True,   True,   True,  False, "has all that it had, but no word of its peers"
    SERVING   = True,   True,   True,  True,  "has passed its probation"
    DOUBTING  = False,  False,  False, False, "asks whether its peers ran out of memory, too"
    SETTLED   = True,   False,  False, False, "takes the lack of memory for the command's outcome"
    FENCED    = False,  False,  False, False, "only stores the log, votes, and tells its record"
    # fmt: on

    def __init__(self, applies: bool, answers: bool, stores: bool, proposes: bool, _meaning: str) -> None:
        self.applies, self.answers, self.stores, self.proposes = applies, answers, stores, proposes
