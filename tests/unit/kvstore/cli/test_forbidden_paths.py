"""A path below a folder that the user may not enter is not called missing."""

import errno
import os

import pytest
from click.testing import CliRunner

from kvstore.archive.storage import Directory
from kvstore.cli import cli
from kvstore.errors import AssentError
from kvstore.node.config.parsers import parse_file
from kvstore.node.restore_source import located


@pytest.fixture(autouse=True)
def forbidden(monkeypatch, tmp_path):
    """Root may enter any folder, so the system call is replaced."""
    real = os.stat

    def stat(path, **options):
        if "private" in str(path):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
        return real(path, **options)

    monkeypatch.setattr(os, "stat", stat)
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    "typed", ["snapshot schedule {} --every 1h", "wal check {}", "cluster recover {}", "revert /a --from {}"]
)
def test_a_command_names_the_cause(typed):
    for path, said in ("private/a", "Permission denied"), ("gone/a", "does not exist"):
        done = CliRunner().invoke(cli, typed.format(path).split())
        assert said in done.stderr and done.exit_code in (2, 13)


def test_a_node_names_the_cause():
    with pytest.raises(ValueError, match="Permission denied"):
        parse_file("./private/a.pem")
    with pytest.raises(ValueError, match="there is no file"):
        parse_file("./gone/a.pem")
    with pytest.raises(PermissionError):
        located("private/a", None)
    with pytest.raises(AssentError, match="no such directory"):
        located("gone/a", None)


def test_a_forbidden_folder_of_an_archive_is_not_empty(tmp_path):
    assert Directory(tmp_path).below("new").sizes() == {}
    with pytest.raises(AssentError, match="Permission denied"):
        Directory(tmp_path).below("private").sizes()
