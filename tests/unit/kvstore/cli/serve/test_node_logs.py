"""What `assent up` shows of its nodes' logs."""

from kvstore.cli.serve.up import Warnings, end_of

TIME = "2026-05-06T12:05:07.000Z"


def test_each_new_warning_is_shown_once_and_whole(tmp_path):
    def append(text):
        with file.open("a") as log:
            log.write(text)

    file = tmp_path / "n1.log"
    append(f"{TIME} WARNING n1 of an earlier run\n")
    warnings = Warnings([file, tmp_path / "n2.log"])
    append(f"{TIME} INFO n1 key='WARNING'\n{TIME} ERROR n1 first\n{TIME} WARNING n1 sec")
    assert list(warnings.new()) == [f"{TIME} ERROR n1 first"]
    append("ond\n")
    assert list(warnings.new()) == [f"{TIME} WARNING n1 second"]
    assert list(warnings.new()) == []
    file.unlink()
    assert list(warnings.new()) == []
    append(f"{TIME} WARNING n1 in a new file\n")
    assert list(warnings.new()) == [f"{TIME} WARNING n1 in a new file"]


def test_a_deleted_log_is_named(tmp_path):
    assert end_of(tmp_path / "n1.log") == f"{tmp_path}/n1.log cannot be read: No such file or directory."
