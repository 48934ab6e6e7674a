"""`make tables` writes the reference tables of the manual, and the chart's schema, from the source.

The cells that explain something are written by hand, in the page itself, and are kept. A new row begins with
what the source says about it.
"""

import json
import re

import click

from kvstore.cli import COMMANDS, cli, exit_codes
from kvstore.node.config.rows import FLAG, REACHABLE
from kvstore.node.config.settings import ROWS
from kvstore.protocol.metric_names import JOB_SERIES, SERIES
from kvstore.protocol.operations import READS, WRITES, Needs
from kvstore.protocol.remedies import REMEDIES
from tests.lab.campaigns.qualify import runs
from tests.unit.project.tree import ROOT

NEEDS = {
    Needs.NOTHING: "none",
    Needs.WRITE_KEYS: "write its keys",
    Needs.READ_ALL: "read all keys",
    Needs.OPERATE: "operate",
    Needs.ADMINISTER: "administer",
}
# Each table of docs/cli.md begins with one of these commands, and goes on in the order of `assent --help`.
FIRST_COMMANDS = {
    "Keys": ["put"],
    "History": ["log"],
    "Locks, leases and jobs": ["lock"],
    "Users": ["keys"],
    "Servers": ["up"],
    "The cluster": ["status", "bench"],
    "Backups and data directories": ["snapshot", "wal"],
    "Help": ["completion"],
}


def with_table(page, header, make_rows):
    """Replaces the table with this header. `make_rows` gets the present rows by their first cells."""
    [old] = re.findall(rf"(?m)^{re.escape(header)}\n\|[-|]+\n((?:\|.*\n)+)", page)
    cells = [line[2:-2].split(" | ") for line in old.splitlines()]
    rows = make_rows({first: rest for first, *rest in cells})
    return page.replace(old, "".join(f"| {' | '.join(row)} |\n" for row in rows))


def configuration(page):
    def rows(written):
        for row in sorted(ROWS, key=lambda row: not row.implies_cluster):
            flag = f"`{row.flag}`"
            meaning = written[flag][-1] if flag in written else row.help.partition("  [default")[0]
            yield flag, _values(row.kind), _default(row), meaning

    return with_table(page, "| flag | values | default | meaning |", rows)


def _values(kind):
    if kind.bounds:
        return "{} to {}".format(*kind.bounds) + (" s" if kind.metavar == "TIME" else "")
    return ", ".join(f"`{each}`" for each in kind.choices or [kind.metavar] if each) or "a switch"


def _default(row):
    if row.is_required:
        return "required"
    if told := re.search(r"\[default: (.+)\]", row.help):
        return re.sub(r"--[\w-]+", r"`\g<0>`", told[1])
    if row.kind is FLAG:
        return "off"
    if isinstance(row.default, int):
        return str(row.default)
    return f"`{row.default}`" if row.default else "none"


def protocol(page):
    # The table of rights has the operations whose right takes a sentence.
    explained = re.findall(r"[A-Z_]+", " ".join(re.findall(r"(?m)^\| ([A-Z_, ]+) \|", page)))

    def rows(operations, written):
        for code, row in sorted(operations.items()):
            if row.needs is Needs.LEADER:
                continue
            first = f"{code} {row.name.upper()}"
            arguments = ", ".join(f"`{name}`" for name in row.arguments or ()) or "none"
            right = "[section 17](#17-users)" if row.name.upper() in explained else NEEDS[row.needs]
            since = [str(row.since)] if operations is WRITES else []
            yield first, *written.get(first, [arguments, "`[0, revision]`"])[:2], right, *since

    page = with_table(
        page, "| operation | arguments | result | right | since |", lambda old: rows(WRITES, old)
    )
    return with_table(page, "| operation | arguments | result | right |", lambda old: rows(READS, old))


def alarms(page):
    def rows(_):
        for name, remedy in REMEDIES.items():
            if (seconds := remedy.alarm_after_seconds) is not None:
                headline = remedy.title.format(subject="`watches`" if name == "limit_near" else "n2")
                after = f"{seconds:g} s" if seconds else "at once"
                yield f"[{name}](#{name})", headline, after

    return with_table(page, "| alarm | headline | is raised after |", rows)


def commands(page):
    headings = {first: heading for heading, firsts in FIRST_COMMANDS.items() for first in firsts}
    rows, heading = {heading: [] for heading in FIRST_COMMANDS}, None
    for name in COMMANDS:
        heading = headings.get(name, heading)
        rows[heading] += _command_rows(name, cli.get_command(click.Context(cli), name))
    for heading, its in rows.items():
        [old] = re.findall(rf"(?ms)^## {heading}\n.*?(?=^## )", page)
        page = page.replace(old, with_table(old, "| command | does |", lambda _, its=its: its))
    return page


def _command_rows(name, command):
    is_group = isinstance(command, click.Group)
    if not is_group or command.invoke_without_command:
        usage = [each for each in command.collect_usage_pieces(click.Context(command)) if each != "[OPTIONS]"]
        words = [name] if is_group else [name, *usage]
        does = " ".join(command.help.partition("\n\n")[0].split())
        yield f"`{' '.join(words).replace('|', '/')}`", does
    for part, found in command.commands.items() if is_group else ():
        yield from _command_rows(f"{name} {part}", found)


def metrics(page):
    def rows(_):
        for series in (*SERIES, *JOB_SERIES):
            name = series.name if series.name.startswith("process_") else f"assent_{series.name}"
            labels = ", ".join(f"`{label}`" for label in series.labels) or "none"
            yield f"`{name}`", series.kind, labels, series.meaning

    return with_table(page, "| series | kind | labels | meaning |", rows)


def codes(page):
    names = {
        code: name for name, code in vars(exit_codes).items() if name.isupper() and isinstance(code, int)
    }
    unit = (ROOT / "deploy/systemd/assent.service").read_text(encoding="utf-8")
    [final] = re.findall(r"(?m)^RestartPreventExitStatus=(.*)", unit)
    # The unit restarts a node after an address could not be bound, because that may pass at a boot.
    of_node = sorted({*map(int, final.split()), exit_codes.ADDRESS_UNUSABLE})

    def rows(numbers, cells):
        return lambda old: ((str(code), *old.get(str(code), [names[code]] * cells)) for code in numbers)

    page = with_table(page, "| code | meaning |", rows(sorted(names), 1))
    return with_table(page, "| code | reason | what to do |", rows(of_node, 2))


def last_runs(page):
    return with_table(page, "| run | release | result | commit | options | minutes |", lambda _: runs.rows())


def schema(text):
    helpers = (ROOT / "deploy/helm/templates/_helpers.tpl").read_text(encoding="utf-8")
    [line] = re.findall(r"\$own := .*", helpers)
    decided = re.findall(r'"(\w+)"', line)
    rules = [f'        "{row.name}": {json.dumps(_rule(row))}' for row in ROWS if row.name not in decided]
    refused = f'        "^({"|".join(decided)})$": {json.dumps({"$ref": "#/definitions/decided"})}'
    parts = re.fullmatch(
        r'(?s)(.*?"settings": \{.*?"properties": \{\n).*?(\n      \},\n[^\n]*\n).*?(\n      \}\n.*)', text
    )
    return parts[1] + ",\n".join(rules) + parts[2] + refused + parts[3]


def _rule(row):
    if row.kind.bounds:
        least, most = row.kind.bounds
        # All pods get the same settings, and one of them has to lead.
        return {"type": "integer", "minimum": 1 if row.name == "priority" else least, "maximum": most}
    if row.kind.choices:
        return {"enum": row.kind.choices}
    if row.kind is REACHABLE:
        return {"type": "string", "pattern": r"^tcp://\S+:[0-9]+$"}
    return {"type": "boolean" if row.kind is FLAG else "string"}


FILES = {
    "tests/lab/campaigns/qualify/README.md": last_runs,
    "docs/cli.md": commands,
    "docs/reference/exit-codes.md": codes,
    "docs/reference/metrics.md": metrics,
    "docs/configuration.md": configuration,
    "docs/protocol.md": protocol,
    "docs/operations.md": alarms,
    "deploy/helm/values.schema.json": schema,
}

if __name__ == "__main__":
    for name, renewed in FILES.items():
        (ROOT / name).write_text(renewed((ROOT / name).read_text(encoding="utf-8")), encoding="utf-8")
