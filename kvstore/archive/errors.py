"""What can be wrong with an archive. Each message says what to do."""

from kvstore.errors import AssentError


class ArchiveUnavailable(AssentError):
    """The directory or the object storage cannot be reached, read or written."""


class FileMissing(ArchiveUnavailable):
    """The directory or bucket is there, and has no file of this name."""


class AccessRefused(ArchiveUnavailable):
    """The object storage does not accept the credentials, or not for this call."""


class NothingSaved(AssentError):
    """The archiver has tried for too long, and ends so that its supervisor starts it anew."""


class WrongArchive(AssentError):
    """This is no archive, that of another cluster, or that of a later release."""


class LaterArchive(WrongArchive):
    """A later release has written the archive, and may keep its newest files elsewhere."""


class DamagedArchive(AssentError):
    """A file that is needed is damaged or missing."""


class NoSuchMoment(AssentError):
    """The archive does not reach to this revision or time."""


class BeyondTheEnd(NoSuchMoment):
    """The moment is later than the archive's last change."""


class NoLoginLeft(AssentError):
    """The moment would ask etcd's clients for a login, and have no password that works."""
