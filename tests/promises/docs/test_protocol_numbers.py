"""docs/protocol.md against the numbers in the code: each in its table, under its name, and no other."""

import re
from collections.abc import Iterable

import pytest

from kvstore import protocol
from kvstore.base import codes
from kvstore.protocol import admin, operations, snapshot_requests, users
from kvstore.state_machine import children, lease_commands, sorted_range_reads
from raft.core.errors import ConfigurationReason, TransferReason
from tests.promises.docs import markdown

PAGE = markdown.ROOT / "docs" / "protocol.md"
TEXT = PAGE.read_text(encoding="utf-8")
OF_A_LEADER = {"lease_tick", "lease_expire", "raise_restored", "switch_rules", "count_quotas"}
OF_A_LEADER |= {"begin_history", "tell_time", "name_session", "age_kept", "raise_version", "clock_stepped"}
WRITES = [each.name.upper() for each in operations.WRITES.values() if each.name not in OF_A_LEADER]
READS = [each.name.upper() for each in operations.READS.values()]
CODE = r"^\| (\d+) \| ([a-z_]+) \|"
UNITS = {"MiB": 1 << 20}
LIMITED = (codes, protocol, snapshot_requests, children, lease_commands, sorted_range_reads)


def section(number: int) -> str:
    return markdown.section(PAGE, f"{number}.")


def rows(number: int, pattern: str) -> dict[int, str]:
    """The numbers of a section's tables, and their names."""
    return rows_of(section(number), pattern)


def rows_of(text: str, pattern: str) -> dict[int, str]:
    found = re.findall(pattern, text, re.MULTILINE)
    numbers = {int(value): name.lower() for value, name in found}
    assert len(numbers) == len(set(found)), "a number is there twice"
    return numbers


def of_codes(names: Iterable[str]) -> dict[int, str]:
    return {getattr(codes, name): name.lower() for name in names}


def test_each_kind_of_request_is_in_its_table() -> None:
    assert rows(2, r"^\| (\d+) \| (\w+) \|") == codes.REQUEST_KINDS


def test_each_operation_is_in_its_table() -> None:
    assert rows(4, r"^\| (\d+) ([A-Z_]+)\b") == of_codes(WRITES)
    assert rows(5, r"^\| (\d+) ([A-Z_]+) \|") == of_codes(READS)
    internal = {int(number) for number in re.findall(r"`\[(\d+), time, ", section(14))}
    assert internal == {codes.LEASE_TICK, codes.LEASE_EXPIRE}


def test_each_code_is_in_the_table_of_where_it_comes() -> None:
    results, refusals = section(6).split("| refused | name |")
    assert "| result | name |" in results
    refused = {code: name for code, name in codes.CODE_NAMES.items() if code >= codes.NOT_LEADER}
    assert rows_of(refusals, CODE) == refused
    assert rows_of(results, CODE) == {
        code: name for code, name in codes.CODE_NAMES.items() if code not in refused
    }


def test_each_verb_and_each_reason_of_a_change_is_in_its_table() -> None:
    verbs = rows(12, r"^\| (\d+) ([A-Z_]+) \|")
    assert sorted(verbs) == sorted(admin._VERBS)
    reasons = set(re.findall(r"`(\w+)`", "".join(re.findall(r"^\| (`[^|]+) \|", section(12), re.MULTILINE))))
    said = {*ConfigurationReason, *TransferReason} - {ConfigurationReason.UNCHANGED}  # that is a success
    assert said <= reasons, said - reasons


def test_each_operation_on_a_snapshot_is_in_its_table() -> None:
    assert sorted(rows(13, r"^\| (\d) ([A-Z]+) \|")) == sorted(snapshot_requests._OPERATIONS)


def test_each_target_and_each_sign_of_a_compare_is_in_its_table() -> None:
    targets = rows(15, r"^\| (\d) \| (\w+)\b")
    assert targets == {
        codes.COMPARE_VERSION: "version",
        codes.COMPARE_CREATE: "create_revision",
        codes.COMPARE_MOD: "mod_revision",
        codes.COMPARE_VALUE: "value",
        codes.COMPARE_LEASE: "lease",
    }
    signs = re.findall(r"\| \| (\d) \| ([\w ]+)", section(15))
    words = {int(number): " ".join(name.split()) for number, name in signs}
    assert words == {
        codes.EQUAL: "equal to",
        codes.NOT_EQUAL: "not equal",
        codes.GREATER: "greater",
        codes.LESS: "less",
    }


def test_each_change_of_a_user_and_each_right_is_in_its_table() -> None:
    changes = "\n".join(re.findall(r"^\| (\d+ [A-Z]+_?[^|]*) \|", section(17), re.MULTILINE))
    actions = {int(number): name for number, name in re.findall(r"(\d+) ([A-Z_]+)", changes)}
    assert actions == {getattr(codes, name): name for name in actions.values()}
    assert actions.keys() == users.ARGUMENTS.keys()
    bits = {
        name: 1 << int(bit) for bit, name in re.findall(r"^\| bit (\d), (\w+) \|", section(17), re.MULTILINE)
    }
    assert bits == {
        name: getattr(codes, name.upper()) for name in ("reads", "writes", "operates", "administers")
    }


def test_each_flag_and_each_sort_target_is_in_its_table() -> None:
    [flags] = re.findall(r"^\| `flags` \| (.+)", section(5), re.MULTILINE)
    bits = {name: 1 << int(bit) for bit, name in re.findall(r"bit (\d) ([\w ]+):", flags)}
    assert bits == {
        "keys only": codes.KEYS_ONLY,
        "count only": codes.COUNT_ONLY,
        "uncounted": codes.UNCOUNTED,
    }
    [targets] = re.findall(r"^\| `sort_target` \| (.+)", section(5), re.MULTILINE)
    assert rows_of(targets, r"(\d) ([a-z]+)") == {
        getattr(codes, f"SORT_{name.upper()}"): name
        for name in ("none", "key", "version", "create", "mod", "value")
    }
    kept = re.findall(r"^\| bit (\d) \| PUT \|.*?`(\w+)`", section(4), re.MULTILINE)
    assert {name: 1 << int(bit) for bit, name in kept} == {
        "value": codes.IGNORE_VALUE,
        "lease": codes.IGNORE_LEASE,
    }


def limits() -> list[tuple[str, str, str]]:
    """Number, unit and name in the source, from each table whose last column has that name."""
    found = re.findall(r"^\| (\d(?:[\d. ]*\d)?) ?(\w*) \|.+\| `([A-Z_]+)` \|$", TEXT, re.MULTILINE)
    assert len(found) > 30
    return found


@pytest.mark.parametrize(("number", "unit", "name"), limits())
def test_a_limit_is_that_of_the_code(number: str, unit: str, name: str) -> None:
    values = {getattr(module, name) for module in LIMITED if hasattr(module, name)}
    assert values == {float(number.replace(" ", "")) * UNITS.get(unit, 1)}
