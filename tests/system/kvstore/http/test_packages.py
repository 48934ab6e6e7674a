"""Without the packages for it, `assent http` says what to install, and a node works without it."""

import logging
from contextlib import nullcontext

import pytest
from click.testing import CliRunner

from kvstore.cli import cli
from kvstore.http import optional_packages
from kvstore.node.config.settings import load_settings
from kvstore.node.side_processes import SideProcess, http_process

SETTINGS = {"name": "n1", "data_dir": "data", "peer": "tcp://127.0.0.1:7101", "http": "127.0.0.1:7301"}


def test_what_is_missing_is_named(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    settings = load_settings(SETTINGS, {})
    assert isinstance(http_process(settings, None), SideProcess)
    monkeypatch.setitem(optional_packages.PACKAGES, "a_missing_module", "a-missing-package")
    command = "pip install starlette uvicorn prometheus-client a-missing-package"
    with caplog.at_level(logging.WARNING):
        assert isinstance(http_process(settings, None), nullcontext)
    assert f"event=http_unavailable address=127.0.0.1:7301 remedy={command!r}" in caplog.text
    said = CliRunner().invoke(cli, ["http"])
    assert said.exit_code == 1 and command in said.output
