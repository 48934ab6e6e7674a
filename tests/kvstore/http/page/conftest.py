"""The tests of the page need a browser, which `make test` does not install."""

from tests.kvstore.http.page.browser import PROGRAM

collect_ignore_glob = [] if PROGRAM else ["test_*.py"]
