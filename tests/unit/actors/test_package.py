"""The public names of `actors` are all there, and their files are loaded when one of them is asked for."""

import subprocess
import sys

import pytest

import actors


@pytest.mark.parametrize("name", actors.__all__)
def test_every_public_name_is_there(name: str) -> None:
    assert getattr(actors, name).__name__ in (name, "WorkerTransport")


def test_there_is_no_other_name() -> None:
    with pytest.raises(AttributeError, match="no attribute 'Actress'"):
        actors.Actress  # noqa: B018


def test_the_look_up_of_names_loads_nothing_else() -> None:
    code = (
        "import actors.host_lookup, sys; print([name for name in sys.modules if name.startswith('actors')])"
    )
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    assert loaded == "['actors', 'actors.host_lookup']\n"
