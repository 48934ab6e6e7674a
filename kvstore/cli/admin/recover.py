"""cluster recover: makes a new cluster of a stopped node whose majority is lost.

Knows no network. It shows what the directory has, and a person decides.
"""

import sys
from contextlib import closing
from pathlib import Path
lazy from datetime import UTC, datetime

import click

from kvstore.cli import exit_codes, output
from kvstore.cli.params import Place
from kvstore.cli.progress import Progress
lazy from kvstore.backup.recover import RecoveredNode, Recovery, Survivor
lazy from kvstore.cli.times import format_time
lazy from kvstore.node.config.parsers import parse_cluster


def _peer(ctx: click.Context, parameter: click.Parameter, value: str | None) -> str:
    if value is None:
        return ""

    try:
        [peer] = parse_cluster(f"node={value}").values()
    except ValueError:
        raise click.BadParameter(
            f"other nodes cannot connect to {value!r}; expected tcp://HOST:PORT"
        ) from None
    return peer


@click.command("recover")
@click.argument("directory", metavar="DIR", type=Place(exists=True, file_okay=False))
@click.option(
    "--peer",
    metavar="ENDPOINT",
    callback=_peer,
    help="Where other nodes will connect to this one.  [default: where they did before]",
)
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@click.option("--dry-run", is_flag=True, help="Show what DIR has, and change nothing.")
@click.pass_context
def recover(ctx: click.Context, directory: Path, peer: str, yes: bool, dry_run: bool) -> None:
    """Make a stopped node a new cluster, after its majority was lost for good.

    DIR is the data directory of a voter or a learner. The command shows what DIR has and what may be missing,
    and asks. Then start the node with its usual settings. It is the only voter of a new cluster, with higher
    revisions. Nodes and running clients of the old cluster cannot talk to it.

    Recover only one node: compare the survivors with --dry-run, and take the highest term, then the highest
    index. The old state stays in DIR until you delete it. If the command is interrupted, repeat it.
    """
    is_json = ctx.obj.write_out == "json"
    with closing(Recovery(directory, only_looks=dry_run)) as recovery:
        survivor = recovered = None
        code = exit_codes.OK
        if recovery.is_interrupted:
            recovered = _finish(recovery, directory, peer, dry_run=dry_run)
        else:
            with Progress("reading the data"):
                survivor = recovery.look()
            peer = peer or survivor.peer
            if not (peer or dry_run):
                raise click.UsageError(f"{directory} does not have the node's peer endpoint: give --peer")
            if not is_json:
                _write(_description(survivor, peer))
            if not (dry_run or yes):
                code = _ask(survivor.state.node, may_ask=not is_json)
            if not (dry_run or code):
                with Progress("making the new cluster"):
                    recovered = recovery.carry_out(peer)
    if is_json:
        output.write_json(_json(directory, survivor, recovered))
    elif recovered is not None:
        _write(_next_steps(recovered))
    ctx.exit(code)


def _finish(recovery: Recovery, directory: Path, peer: str, *, dry_run: bool) -> RecoveredNode | None:
    """Does not ask, since somebody has decided before."""
    if dry_run:
        output.say(f"assent: a recovery of {directory} was interrupted: finish it without --dry-run")
        return None
    output.say(f"assent: finishing the interrupted recovery of {directory}")
    recovered = recovery.finish()
    if peer not in ("", recovered.peer):
        output.say(f"assent: it was begun with {recovered.peer}: to use {peer}, run this command once more")
    return recovered


def _ask(node: str, *, may_ask: bool) -> int:
    """Returns the exit code if nothing is to be changed. Whoever answers must have seen the description."""
    output.flush()
    if not (may_ask and sys.stdin.isatty() and sys.stdout.isatty()):
        output.say(f"assent: nothing was changed: add --yes to make {node} a new cluster")
        return exit_codes.USAGE
    if click.confirm(f"Give up the old cluster, and make {node} a new one?", err=True):
        return exit_codes.OK
    output.say("nothing was changed")
    return exit_codes.GENERAL


def _role(survivor: Survivor) -> str | None:
    node = survivor.state.node
    return "voter" if node in survivor.voters else "learner" if node in survivor.learners else None


def _description(survivor: Survivor, peer: str) -> list[str]:

    state = survivor.state
    when = "its time is not recorded"
    if state.time_ms is not None:
        when = f"written {format_time(datetime.fromtimestamp(state.time_ms / 1000, UTC))}"
    committed = "all revisions"
    if state.committed_revision < state.revision:
        committed = f"up to revision {state.committed_revision}; whether later ones were is unknown"
    facts = [
        ("node", f"{state.node}, {_role(survivor) or 'no member'} of cluster {state.cluster_id}"),
        ("voters", ", ".join(survivor.voters) or "unknown"),
        ("learners", ", ".join(survivor.learners) or "none"),
        ("peer endpoint", peer or "unknown: give --peer"),
        ("keys", str(state.keys)),
        ("last revision", f"{state.revision}, {when}"),
        ("last entry", f"term {state.term}, index {state.log_index}"),
        ("committed", committed),
        *(("damage", damage) for damage in state.damages or ["none"]),
        *([("fenced", state.fenced)] if state.fenced else []),
    ]
    lines = [f"{name:15}{value}" for name, value in facts]
    lines += ["", f"Any write after revision {state.revision} is missing, even if it was acknowledged."]
    if state.committed_revision < state.revision:
        lines.append(
            f"Writes after revision {state.committed_revision} are kept, even if nobody acknowledged them."
        )
    if state.damages or state.fenced:
        lines.append("Prefer a survivor that is neither damaged nor fenced, or a recent backup.")
    return lines


def _next_steps(recovered: RecoveredNode) -> list[str]:
    return [
        "",
        f"{recovered.node} is now the only voter of the new cluster {recovered.cluster_id}.",
        f"1. Start it with its usual settings. Other nodes will connect at {recovered.peer}.",
        "2. Keep the old cluster from serving. Give clients only the new addresses, and restart them.",
        "3. Start other nodes on empty directories. Without --seeds, give --join, and run `assent member "
        "add`.",
        "4. Check that backups go on, and repeat recent removals of users and their keys.",
        f"The old state stays in {recovered.old_state} until you delete it.",
    ]


def _write(lines: list[str]) -> None:
    for line in lines:
        output.write_line(line.encode(errors="surrogateescape"))


def _json(directory: Path, survivor: Survivor | None, recovered: RecoveredNode | None) -> dict[str, object]:
    """`found` is null after an interrupted recovery, and `recovered` if nothing was changed."""
    found = None
    if survivor is not None:
        state = survivor.state
        found = {
            "node": state.node,
            "role": _role(survivor),
            "cluster_id": state.cluster_id,
            "voters": survivor.voters,
            "learners": survivor.learners,
            "peer": survivor.peer or None,
            "keys": state.keys,
            "revision": state.revision,
            "time_ms": state.time_ms,
            "term": state.term,
            "index": state.log_index,
            "committed_revision": state.committed_revision,
            "damages": state.damages,
            "fenced": state.fenced,
        }
    done = None if recovered is None else {**recovered._asdict(), "old_state": str(recovered.old_state)}
    return {"data_dir": str(directory), "found": found, "recovered": done}
