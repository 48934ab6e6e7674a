"""What a call of the command line and the collection of metrics cost: what is judged, and small runs."""

import json
from pathlib import Path

import pytest

from bench import command_line, metrics_scrape
from bench.harness import exit_code


@pytest.mark.parametrize(("seconds", "code"), [(0.1, 0), (0.101, 1)])
def test_only_the_get_itself_is_judged(seconds: float, code: int) -> None:
    found = {name: [9.0, 0.02, 0.03] for name in command_line.steps(["tcp://127.0.0.1:1"])}
    found[command_line.GET] = [9.0, seconds, 0.001]
    rows = command_line.rows_of(found)
    assert exit_code(rows) == code
    assert [each.verdict for each in rows] == ["", "", "", "missed" if code else "reached"]
    assert rows[0].value == 30.0


def test_a_command_that_fails_is_no_figure() -> None:
    with pytest.raises(command_line.CommandFailed, match="there is no command"):
        command_line.seconds_of(command_line.command(["tcp://127.0.0.1:1"], "fetch"))


def rows_in(output: Path) -> dict[str, float]:
    return {each["name"]: each["value"] for each in json.loads(output.read_text())}


def test_scraping_counts_with_all_processes_and_without_what_they_take_anyway() -> None:
    quiet, scraped = [(4.0, 1.0)] * 3, [(5.0, 2.0), (8.0, 3.1), (9.0, 9.0)]
    rows = metrics_scrape.rows_of(quiet, scraped)
    assert [each.value for each in rows] == [6.1, 4.0, 1.0]
    assert exit_code(rows) == 1 and exit_code(metrics_scrape.rows_of(quiet, scraped[:1] * 3)) == 0


def test_a_small_run_of_scraping(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    output = tmp_path / "rows.json"
    monkeypatch.setattr(metrics_scrape, "machine", lambda directory: "a machine")
    flags = ["--seconds", "1", "--turns", "1", "--directory", str(tmp_path), "--output", str(output)]
    metrics_scrape.main(flags)
    assert len(rows_in(output)) == 3 and "scrape" in capsys.readouterr().out


def test_a_small_run_of_commands(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    output = tmp_path / "rows.json"
    monkeypatch.setattr(command_line, "machine", lambda directory: "a machine")
    seconds_of, measured_ms = command_line.seconds_of, {}

    def remember(words: list[str]) -> tuple[float, str]:
        seconds, printed = seconds_of(words)
        measured_ms[words[-1]] = 1e3 * seconds
        return seconds, printed

    monkeypatch.setattr(command_line, "seconds_of", remember)
    command_line.main(["--calls", "1", "--directory", str(tmp_path), "--output", str(output)])
    rows = rows_in(output)
    for name, words in command_line.steps([]).items():  # each row has the last time of its own command
        assert 0 < rows[f"command line, {name}"] == pytest.approx(measured_ms[words[-1]], abs=0.001)
    assert capsys.readouterr().out.count("command line, ") == len(rows) == 4
