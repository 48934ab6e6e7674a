"""The error for a user's command that cannot be started. May know: the base of all errors."""

from kvstore.errors import AssentError


class CommandUnusable(AssentError):
    """The command cannot be started."""

    def __init__(self, command: str, reason: str) -> None:
        super().__init__(f"{command} cannot be run: {reason}")
