"""The checks of `assent doctor` that concern time: clocks, history, and the ages of rebuilds and archives."""

from collections.abc import Iterator
from typing import Final

from kvstore.backup.encryption import how_encrypted
from kvstore.base.durations import format_duration
from kvstore.health.doctor_results import FULL_SHARE, OK, WARNING, CheckResult, SeenCluster
from kvstore.protocol.archives import ExpectedArchive
from kvstore.protocol.history import wrong_clocks
from kvstore.protocol.snapshot_requests import digest_of

MAX_AHEAD_SECONDS: Final = 60  # beside this machine's clock, which is read some seconds after the nodes'
MAX_ARCHIVE_LAG_SECONDS: Final = 60
MAX_UNVERIFIED_DAYS: Final = 31

_SET_CLOCK: Final = "Set the clock that is wrong, and let a service such as chrony keep it right."
_READ_ARCHIVER: Final = "Start `assent snapshot schedule --continuous`. If it runs, read what it reports."
_IF_ENDED: Final = " If that archive has ended for good: `assent snapshot forget`."


def clocks(cluster: SeenCluster) -> Iterator[CheckResult]:
    """Takes the view of the node that has compared the most clocks."""
    status = max(cluster.statuses, key=lambda each: (len(each.clock_offsets_ms), each.clock_ms > 0))
    if not status.clock_ms:
        return
    offsets = {**status.clock_offsets_ms, status.node: 0}
    median = sorted(offsets.values())[(len(offsets) - 1) // 2]
    listed = ", ".join(f"{name} {_signed(offset - median)}" for name, offset in sorted(offsets.items()))
    ahead_seconds = status.clock_ms / 1000 - cluster.now_seconds
    wrong = wrong_clocks(offsets)
    if abs(ahead_seconds) > MAX_AHEAD_SECONDS:
        side = "ahead of" if ahead_seconds > 0 else "behind"
        found = f"the cluster's clock is {_roughly(abs(ahead_seconds))} {side} this machine's"
        # Most clocks may be wrong, and then the one that differs is right.
        found += f", and the members differ: {listed}" if wrong else ""
        yield CheckResult(WARNING, "clocks", found, _SET_CLOCK)
    elif wrong:
        yield CheckResult(WARNING, "clocks", f"wrong on {' or '.join(wrong)}: {listed}", _SET_CLOCK)
    elif len(offsets) > 1:
        yield CheckResult(OK, "clocks", f"they agree: {listed}")
    else:
        yield CheckResult(OK, "clocks", f"that of {status.node} agrees with this machine's")


def history(cluster: SeenCluster) -> Iterator[CheckResult]:
    newest = max(cluster.statuses, key=lambda status: status.applied_index)
    time_seconds = newest.history_time_ms / 1000
    if not time_seconds:
        return
    warnings = []
    remedy = "Check the clocks of the nodes. If they are right now, run `assent history set-time`."
    if newest.doubtful_since_ms:
        ahead = _roughly(time_seconds - newest.clock_ms / 1000)
        cause = f"its time is {ahead} ahead" if ahead != _roughly(0) else "a clock has stepped back"
        found = f"{cause}, so recent times are refused: name revisions instead"
        warnings.append(CheckResult(WARNING, "history", found, remedy))
    elif (ahead_seconds := time_seconds - cluster.now_seconds) > MAX_AHEAD_SECONDS:
        found = f"its time is {_roughly(ahead_seconds)} ahead of this machine's clock"
        warnings.append(CheckResult(WARNING, "history", found, remedy))
    for kept in cluster.kept:
        if kept.floor_time is None or kept.size_bytes < FULL_SHARE * kept.max_bytes:
            continue
        reach_seconds = max(time_seconds, cluster.now_seconds) - kept.floor_time.timestamp()
        if reach_seconds < kept.seconds:
            path = kept.path.decode(errors="backslashreplace") or "/"
            found = (
                f"{path} is at or near its bound of {kept.max_bytes} bytes, and reaches back only "
                f"{_roughly(reach_seconds)} of its {format_duration(kept.seconds)}"
            )
            remedy = "Raise the bound with `assent history keep --bytes`, or move busy keys out of the path."
            warnings.append(CheckResult(WARNING, "history", found, remedy))
    found = f"times and authors are recorded; kept paths: {len(cluster.kept)}"
    yield from warnings or [CheckResult(OK, "history", found)]


def rebuilds(cluster: SeenCluster) -> Iterator[CheckResult]:
    """A rebuild needs nobody, but several of them may mean that the machines start without their disks."""
    begun = sorted(cluster.newest.rebuilt_at.items())
    listed = ", ".join(f"{name} {_roughly(cluster.now_seconds - at)} ago" for name, at in begun)
    if len(begun) > 1:
        remedy = "If you did not replace these disks, check that they are mounted, and read the nodes' logs."
        yield CheckResult(WARNING, "rebuilds", f"in the last day: {listed}", remedy)
    elif begun:
        yield CheckResult(OK, "rebuilds", f"in the last day: {listed}")


def archives(cluster: SeenCluster) -> Iterator[CheckResult]:
    """A node knows the lag of an archive only if its archiver has spoken since the node started."""
    expected = max(cluster.statuses, key=lambda status: status.applied_index).archives
    if not expected:
        if lags := [status.archive_lag_ms for status in cluster.statuses if status.archive_lag_ms]:
            yield _lag("", min(lags))
        elif any(status.members for status in cluster.statuses):
            yield CheckResult(OK, "archive", "no archive is expected")
    keys: dict[str, str] = {}
    for status in sorted(cluster.statuses, key=lambda status: -status.archive_lag_ms):  # the latest news last
        keys.update(status.archive_keys)
    # A user who may not operate sees no names, so only the position tells the archives apart.
    names = [each.name for each in expected]
    alike = [each.archives for each in cluster.statuses if [row.name for row in each.archives] == names]
    for archive, *rows in zip(expected, *alike, strict=True):
        name = archive.name if len(expected) > 1 else ""
        if archive.is_of_lost_cluster:
            yield _missed(archive.name)
        else:
            yield _lag(name, min((row.lag_ms for row in rows if row.lag_ms), default=0))
            yield _ages(archive, keys.get(digest_of(archive.name).hex()))


def _missed(name: str) -> CheckResult:
    found = "this cluster was restored from one with an archive, and has none of its own yet"
    if name:
        found = f"{name}: this cluster was restored from one with this archive, and has not written it yet"
    forget = f"assent snapshot forget {name}".strip()
    remedy = f"Start `assent snapshot schedule --continuous` again, or: `{forget}`."
    return CheckResult(WARNING, "archive", found, remedy)


def _lag(name: str, lag_ms: int) -> CheckResult:
    which = f"{name}: " if name else ""
    if not lag_ms:
        found = "an archive is expected, and none has asked these nodes since they started"
    elif lag_ms > 1000 * MAX_ARCHIVE_LAG_SECONDS:
        found = f"the archive is {_roughly(lag_ms / 1000)} behind"
    else:
        return CheckResult(OK, "archive", f"{which}the archive is {lag_ms / 1000:.1f} s behind")
    return CheckResult(WARNING, "archive", which + found, _READ_ARCHIVER + _IF_ENDED)


def _ages(archive: ExpectedArchive, key_id: str | None) -> CheckResult:
    """`key_id` is None if no archiver has told it."""
    since_verify = _roughly(archive.verify_age_ms / 1000)
    verified = (
        f"verified {since_verify} ago" if archive.is_verified else f"not verified in its {since_verify}"
    )
    found = f"the newest base backup is {_roughly(archive.base_age_ms / 1000)} old; {verified}"
    if key_id is not None:
        found += f"; {how_encrypted(key_id)}"
    found = f"{archive.name}: {found}" if archive.name else found
    if archive.base_age_ms > 2 * archive.base_every_ms + 1000 * MAX_ARCHIVE_LAG_SECONDS:
        due = f"A base backup is due every {_roughly(archive.base_every_ms / 1000)}. "
        return CheckResult(WARNING, "archive", found, due + _READ_ARCHIVER + _IF_ENDED)
    if archive.verify_age_ms > MAX_UNVERIFIED_DAYS * 86_400_000:
        remedy = "Run `assent snapshot verify` on it, with the endpoints and a key of this cluster."
        return CheckResult(WARNING, "archive", found, remedy)
    return CheckResult(OK, "archive", found)


def _signed(milliseconds: int) -> str:
    if abs(milliseconds) < 60_000:
        return f"{round(milliseconds / 1000, 1) + 0.0:+.1f} s"  # the sum turns -0.0 into 0.0
    return ("+" if milliseconds > 0 else "-") + _roughly(abs(milliseconds) / 1000)


def _roughly(seconds: float) -> str:
    return " ".join(format_duration(max(0, round(seconds))).split()[:4])
