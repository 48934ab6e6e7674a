"""What an archive keeps, and the file in which it remembers that.

So an archiver that is started without the options of the last one deletes no more than that one did.
"""

import json
from collections.abc import Mapping
from typing import Final, NamedTuple

from kvstore.archive.errors import DamagedArchive, FileMissing
from kvstore.archive.storage import Storage

POLICY_NAME: Final = "policy.json"
FORMAT_VERSION: Final = 1


class Policy(NamedTuple):
    """The fields are named as the options of the command line are."""

    every: int = 3600  # seconds between two bases
    keep: int = 24  # the newest bases
    keep_daily: int = 7
    keep_weekly: int = 4
    keep_changes: int = 7 * 86_400  # seconds; each moment of this time can be restored

    def with_options(self, options: Mapping[str, int | None]) -> Policy:
        return self._replace(**{name: value for name, value in options.items() if value is not None})

    def __str__(self) -> str:
        return (
            f"--every {_duration(self.every)} --keep {self.keep} --keep-daily {self.keep_daily} "
            f"--keep-weekly {self.keep_weekly} --keep-changes {_duration(self.keep_changes)}"
        )


def read_policy(storage: Storage) -> Policy:
    """Returns the defaults if the archive has no such file. Raises DamagedArchive and ArchiveUnavailable."""
    try:
        fields = json.loads(storage.read(POLICY_NAME))
        policy = Policy(*(fields[name] for name in Policy._fields))
        if (
            fields["format"] == FORMAT_VERSION
            and all(type(each) is int and 0 <= each < 1 << 63 for each in policy)
            and min(policy.every, policy.keep, policy.keep_changes) > 0
        ):
            return policy
    except FileMissing:
        return Policy()
    except DamagedArchive, ValueError, LookupError, TypeError, RecursionError:
        pass
    raise DamagedArchive(
        f"{storage.address}/{POLICY_NAME} is damaged, or of a later release. Delete it, and give the "
        "archiver its options for what to keep again"
    )


def write_policy(storage: Storage, policy: Policy) -> None:
    storage.write(POLICY_NAME, json.dumps({"format": FORMAT_VERSION, **policy._asdict()}).encode() + b"\n")


def _duration(seconds: int) -> str:
    units = ("d", 86_400), ("h", 3600), ("m", 60), ("s", 1)
    return next(f"{seconds // size}{unit}" for unit, size in units if seconds % size == 0)
