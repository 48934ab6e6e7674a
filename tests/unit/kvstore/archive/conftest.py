"""Keeps the tests of archives quick."""

import gc

import pytest


@pytest.fixture(autouse=True)
def no_full_collections(monkeypatch):
    """Each restore collects, which takes long among the objects of thousands of tests."""
    monkeypatch.setattr(gc, "collect", lambda: 0)
