"""Why a move ends without two equal stores."""

from kvstore.errors import AssentError


class NotOurs(AssentError):
    """The target of an export or import has data that others have written."""


class NotEqual(AssentError):
    """A copy has ended without the proof that both stores are equal."""
