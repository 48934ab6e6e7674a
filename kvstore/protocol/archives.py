"""The archives that a cluster expects: what their notes tell, and their rows in a status."""

from typing import Final, NamedTuple

# What a note tells.
BASE: Final = 1  # an archiver writes this archive, whose newest base backup has this age
VERIFIED: Final = 2  # the archive was found sound. This counts only for one that the cluster expects

SILENT_SECONDS: Final = 20.0  # a cluster whose heartbeat in an archive stands still for this long is lost


class ExpectedArchive(NamedTuple):
    """An archive that the cluster expects. The ages are as of the status."""

    name: str  # empty if the user may not operate, or for the only archive of a lost cluster
    base_every_ms: int
    base_age_ms: int  # of the newest base backup; since the archive began, if it has none yet
    verify_age_ms: int  # of the last good `verify`; since the archive began, unless `is_verified`
    is_verified: bool
    is_of_lost_cluster: bool  # this cluster was restored, and has not written that archive yet
    lag_ms: int = 0  # how far it is behind. 0: its archiver has not told this node since the node started
