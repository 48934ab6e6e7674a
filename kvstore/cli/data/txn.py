"""txn: a transaction, written as short statements in options or in a file.

Each statement is split as a shell would split it. A small click command then parses it, so that its options
look like those of put, get and del. This module knows the blocking client and how results are written.
"""

import io
import shlex
from typing import Any, cast

import click

from kvstore.base.codes import MAX_BODY_BYTES
from kvstore.cli import exit_codes, output
from kvstore.cli.data.kv import item_json, key_bytes
from kvstore.cli.exit_codes import BadKey
from kvstore.cli.moments import MESSAGE
from kvstore.cli.options import Invocation, read_at_most
from kvstore.cli.params import NOT_NEGATIVE, POSITIVE
from kvstore.system.this_system import bytes_of, text_of
lazy from kvstore.client import Compare, DeleteResult, KeyValue, Operation, PutResult, RangeResult, TxnResult
lazy from kvstore.client.ops.txn import OperationResult, Sign

NUMBERS = ("version", "create", "mod", "lease")
SIGNS = ("=", "!=", ">", "<")
BRANCHES = ("when", "then", "else")


@click.command("txn", context_settings={"allow_extra_args": True})
@click.option(
    "--when", multiple=True, metavar="COMPARE", help="A condition. If there are several, all must hold."
)
@click.option("--then", multiple=True, metavar="OPERATION", help="What to do if the conditions hold.")
@click.option("--else", "otherwise", multiple=True, metavar="OPERATION", help="What to do otherwise.")
@click.option(
    "--file",
    type=click.File("rb"),
    help="Read lines like `then put /a 1`, which begin with when, then or else. - is standard input.",
)
@MESSAGE
@click.pass_context
def txn(
    ctx: click.Context,
    when: tuple[str, ...],
    then: tuple[str, ...],
    otherwise: tuple[str, ...],
    file: Any,
    message: str,
) -> None:
    """Compare keys, then carry out either the --then or the --else operations.

    All of it happens in one revision, or nothing does. Each option can be repeated.

    \b
    COMPARE is one of
      version|create|mod|lease KEY =|!=|>|< NUMBER     value KEY =|!=|>|< VALUE
      exists KEY                                       absent KEY
    With --prefix, all but the last two check every key that begins with KEY.

    \b
    OPERATION is one of
      put KEY VALUE [--previous] [--lease ID] [--ignore-value] [--ignore-lease]
      get KEY [--prefix] [--keys-only] [--limit N]
      del KEY [--prefix] [--previous]

    \b
    Quote each COMPARE and each OPERATION for the shell:
      assent txn --when 'absent /lock' --then 'put /lock me' --else 'get /lock'

    The first line of the output says which operations were carried out, `then` or `else`. If --then is not
    carried out and there is no --else, the command ends with 10.
    """
    invocation: Invocation = ctx.obj
    if ctx.args:
        raise click.UsageError(f"unexpected {ctx.args[0]!r}: put quotes around each COMPARE and OPERATION")
    statements = {"when": list(when), "then": list(then), "else": list(otherwise)}
    # Quotes, escapes and comments make a file longer than its request.
    for line in io.BytesIO(read_at_most(file, 16 * MAX_BODY_BYTES, "the file") if file else b""):
        _sort_in(statements, text_of(line).strip())
    if not any(statements.values()):
        raise click.UsageError("nothing to do: give --when, --then, --else or --file")
    compares = [cast("Compare", _parsed(_COMPARES, words)) for words in statements["when"]]
    operations = [cast("Operation", _parsed(_OPERATIONS, words)) for words in statements["then"]]
    alternatives = [cast("Operation", _parsed(_OPERATIONS, words)) for words in statements["else"]]
    with invocation.client() as client:
        result = (
            client.txn().when(*compares).then(*operations).otherwise(*alternatives).commit(message=message)
        )
    if invocation.write_out == "json":
        output.write_json(_json(result))
    else:
        output.write_line(b"then" if result.succeeded else b"else", b"revision %d" % result.revision)
        for each in result.results:
            _write(each)
    if operations and not (result.succeeded or alternatives):
        output.flush()
        output.say("assent: a condition does not hold, so nothing was done. With --else, that is no failure")
        ctx.exit(exit_codes.REFUSED)


def _sort_in(statements: dict[str, list[str]], line: str) -> None:
    if not line or line.startswith("#"):
        return
    branch, _, words = line.partition(" ")
    if branch not in BRANCHES:
        raise click.UsageError(f"in {line!r}: a line must begin with when, then or else")
    statements[branch].append(words)


def _parsed(commands: dict[str, click.Command], statement: str) -> object:
    """Parses a statement into a comparison or an operation. Raises UsageError, which quotes the statement."""
    try:
        words = shlex.split(statement)
        if not words or words[0] not in commands:
            raise click.UsageError(f"it must begin with one of {', '.join(commands)}")
        return commands[words[0]].main(words[1:], prog_name=words[0], standalone_mode=False)
    except click.UsageError as error:
        raise click.UsageError(f"in {statement!r}: {error.format_message()}") from None
    except ValueError as error:
        raise click.UsageError(f"in {statement!r}: {error}") from None


# ---------------------------------------------------------------- compares


def _number_command(name: str) -> click.Command:
    @click.command(name, add_help_option=False)
    @click.argument("key")
    @click.argument("sign", type=click.Choice(SIGNS))
    @click.argument("number", type=NOT_NEGATIVE)
    @click.option("--prefix", is_flag=True)
    def command(key: str, sign: str, number: int, prefix: bool) -> Compare:

        compare = {
            "version": Compare.version,
            "create": Compare.create_revision,
            "mod": Compare.mod_revision,
            "lease": Compare.lease,
        }[name]
        return compare(key_bytes(key), cast("Sign", sign), number, prefix=prefix)

    return command


@click.command("value", add_help_option=False)
@click.argument("key")
@click.argument("sign", type=click.Choice(SIGNS))
@click.argument("value")
@click.option("--prefix", is_flag=True)
def _value(key: str, sign: str, value: str, prefix: bool) -> Compare:

    return Compare.value(key_bytes(key), cast("Sign", sign), bytes_of(value), prefix=prefix)


@click.command("exists", add_help_option=False)
@click.argument("key")
def _exists(key: str) -> Compare:

    return Compare.exists(key_bytes(key))


@click.command("absent", add_help_option=False)
@click.argument("key")
def _absent(key: str) -> Compare:

    return Compare.is_absent(key_bytes(key))


# ---------------------------------------------------------------- operations


@click.command("put", add_help_option=False)
@click.argument("key")
@click.argument("value", required=False)
@click.option("--previous", is_flag=True)
@click.option("--lease", type=NOT_NEGATIVE, default=0)
@click.option("--ignore-value", is_flag=True)
@click.option("--ignore-lease", is_flag=True)
def _put(key: str, value: str | None, **options: Any) -> Operation:

    if (value is None) is not options["ignore_value"]:
        raise click.UsageError("put needs either a VALUE or --ignore-value")
    return Operation.put(key_bytes(key), bytes_of(value or ""), **options)


@click.command("get", add_help_option=False)
@click.argument("key")
@click.option("--prefix", is_flag=True)
@click.option("--keys-only", is_flag=True)
@click.option("--limit", type=POSITIVE)
def _get(key: str, prefix: bool, keys_only: bool, limit: int | None) -> Operation:

    if prefix:
        return Operation.prefix(key_bytes(key), keys_only=keys_only, limit=limit or 0)
    if keys_only or limit is not None:
        raise click.UsageError("--keys-only and --limit need --prefix")
    return Operation.get(key_bytes(key))


@click.command("del", add_help_option=False)
@click.argument("key")
@click.option("--prefix", is_flag=True)
@click.option("--previous", is_flag=True)
def _delete(key: str, prefix: bool, previous: bool) -> Operation:

    if prefix and not key:
        # An unset variable in a script would delete the whole store.
        raise BadKey("bad key: an empty prefix would delete everything: give at least one character")
    remove = Operation.delete_prefix if prefix else Operation.delete
    return remove(key_bytes(key), previous=previous)


_COMPARES = {
    **{name: _number_command(name) for name in NUMBERS},
    "value": _value,
    "exists": _exists,
    "absent": _absent,
}
_OPERATIONS: dict[str, click.Command] = {"put": _put, "get": _get, "del": _delete}


# ---------------------------------------------------------------- results


def _write(result: OperationResult) -> None:
    """Writes a result as put, get and del do. For a missing key, writes nothing."""
    if isinstance(result, PutResult):
        if result.previous is not None:
            _write_items([result.previous])
    elif isinstance(result, DeleteResult):
        output.write_line(f"deleted {result.deleted}".encode())
        _write_items(result.previous)
    elif isinstance(result, KeyValue):
        _write_items([result])
    elif isinstance(result, RangeResult):
        _write_items(result.items)


def _write_items(items: list[KeyValue]) -> None:
    for item in items:
        output.write_line(item.key, item.value)


def _json(result: TxnResult) -> dict[str, object]:
    shown = [_result_json(each) for each in result.results]
    return {"revision": result.revision, "succeeded": result.succeeded, "results": shown}


def _result_json(result: OperationResult) -> object:

    if isinstance(result, PutResult):
        return {"previous": None if result.previous is None else item_json(result.previous)}
    if isinstance(result, DeleteResult):
        return {"deleted": result.deleted, "previous": [item_json(item) for item in result.previous]}
    if isinstance(result, RangeResult):
        items = [item_json(item) for item in result.items]
        return {"count": result.count, "more": result.more, "items": items}
    assert result is None or isinstance(result, KeyValue), f"no command makes {result!r}"
    return None if result is None else item_json(result)
