"""The tests of the page need a browser, which `make test` does not install."""

from collections.abc import Iterator

import pytest

from tests.system.kvstore.http.conftest import world  # noqa: F401 - a fixture
from tests.system.web.browser import PROGRAM
from tests.system.web.login_site import Person, Site, login_site

collect_ignore_glob = [] if PROGRAM else ["test_*.py"]


@pytest.fixture(scope="module")
def site(tmp_path_factory) -> Iterator[Site]:
    with login_site(tmp_path_factory.mktemp("site")) as served:
        served.root.put("/earlier", "")  # so each key has a past to look at, whichever tests ran before
        yield served


@pytest.fixture(scope="module")
def person() -> Iterator[Person]:
    with Person() as opened:
        yield opened


@pytest.fixture
def ann(site, person) -> Iterator[Person]:
    """A login is slow on purpose, so a session serves several tests. Each gets a new page."""
    is_here = person.run("location.href").startswith(site.address)  # some tests have a server of their own
    if (
        is_here
        and person.labels("#account bdi") == ["ann"]
        and not person.run("!!document.querySelector('dialog')")
    ):
        person.load_anew(site, "#keys/shop")
    else:
        person.arrive(site, "ann")
    yield person
    assert person.faults(401, 409) == []


@pytest.fixture
def olga(site, person) -> Iterator[Person]:
    """She may do everything."""
    person.arrive(site, "olga")
    yield person
    assert person.faults(400, 401, 409) == []
