"""What a node gives the processes beside it: a key that nobody else can open, and no needless --insecure."""

from __future__ import annotations

import os
import stat

import pytest

from kvstore.node import side_processes
from kvstore.node.config.settings import load_settings
from tests.kvstore.node.least_settings import ENOUGH


def test_a_key_file_has_no_name_even_if_python_lacks_files_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)
    with open(side_processes._nameless_file(), "rb") as file:
        facts = os.fstat(file.fileno())
    assert (stat.S_IMODE(facts.st_mode), facts.st_nlink) == (0o600, 0)


def test_a_public_page_does_not_make_the_proxy_insecure(monkeypatch: pytest.MonkeyPatch) -> None:
    commands = {}
    monkeypatch.setattr(
        side_processes.SideProcess, "_watch_over", lambda self: commands.update({self._name: self._command})
    )
    flags = {"etcd": "127.0.0.1:2379", "http": "0.0.0.0:7301", "http_public": True}
    settings = load_settings({**ENOUGH, **flags}, {})
    with side_processes.etcd_process(settings, None), side_processes.http_process(settings, None):
        pass
    assert "--insecure" in commands["http"] and "--insecure" not in commands["etcd"]
