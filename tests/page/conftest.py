"""The tests of the page need a browser, which `make test` does not install."""

from tests.page.browser import PROGRAM

collect_ignore = [] if PROGRAM else ["test_jobs.py", "test_page.py", "test_store.py", "test_usage.py"]
