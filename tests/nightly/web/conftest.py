"""The fixtures of the page's other tests."""

from tests.system.web.conftest import ann, collect_ignore_glob, olga, person, site

__all__ = ["ann", "collect_ignore_glob", "olga", "person", "site"]
