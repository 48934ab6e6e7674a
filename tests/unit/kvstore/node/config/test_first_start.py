"""What the settings allow an empty node: to begin a cluster unasked, and to take the image's values."""

import pytest

from kvstore.node.config.settings import IMAGE_VARIABLE, SettingsError, load_settings
from raft.disk.data_directory import IDENTITY_NAME
from tests.unit.kvstore.node.least_settings import CLUSTER

OPEN = {"name": "n1", "data_dir": "data", "insecure": True}
NETWORK = {"seeds": "10.0.0.1,10.0.0.2,10.0.0.3"}


@pytest.mark.parametrize(
    ("flags", "awaits"),
    [
        (NETWORK, True),
        ({"seeds": "127.0.0.1,10.0.0.2"}, True),
        ({"seeds": "127.0.0.1.example.com"}, True),
        ({"seeds": "n1", "founders": "n1"}, True),
        ({"cluster": "n1=tcp://10.0.0.1:7101"}, True),
        ({"cluster": "n1=tcp://127.0.0.1:7101,n2=tcp://10.0.0.2:7101"}, True),
        ({"seeds": "127.0.0.2,localhost:7102,[::1]:7103"}, False),
        ({"cluster": CLUSTER}, False),
        ({"cluster": "n1=ipc:///run/peer"}, False),
        (NETWORK | {"restore_from": "/archive"}, False),
    ],
)
def test_nodes_on_a_network_await_the_command_unless_they_restore(flags, awaits):
    assert load_settings(OPEN | flags, {}).awaits_init == awaits


def test_a_false_that_somebody_has_written_needs_no_command(tmp_path):
    assert not load_settings(OPEN | NETWORK, {"ASSENT_NO_FOUNDING": "false"}).awaits_init
    (tmp_path / "node.toml").write_text("no_founding = false")
    assert not load_settings(OPEN | NETWORK, {}, tmp_path / "node.toml").awaits_init


def test_a_false_is_left_over_if_the_node_has_data_and_no_source(tmp_path):
    def founds_unasked(flags, **variables):
        return load_settings(OPEN | {"data_dir": str(tmp_path)} | flags, variables).founds_unasked

    assert not founds_unasked(NETWORK, ASSENT_NO_FOUNDING="false")  # as the chart gives it for one start
    (tmp_path / IDENTITY_NAME).touch()
    assert founds_unasked(NETWORK, ASSENT_NO_FOUNDING="false")
    assert not founds_unasked(NETWORK) and not founds_unasked(NETWORK, ASSENT_NO_FOUNDING="true")
    assert not founds_unasked(NETWORK | {"restore_from": "/archive"}, ASSENT_NO_FOUNDING="false")
    assert not founds_unasked({"cluster": CLUSTER}, ASSENT_NO_FOUNDING="false")


def in_the_image(tmp_path, line, **variables):
    """The image's /data is a folder of the test."""
    image = {
        "ASSENT_DATA_DIR": str(tmp_path),
        "ASSENT_CLIENT": "tcp://0.0.0.0:7001",
        "ASSENT_WATCH": "tcp://0.0.0.0:7201",
    }
    image[IMAGE_VARIABLE] = ",".join(image.values())
    (tmp_path / "node.toml").write_text(f'name = "n1"\ncluster = "{CLUSTER}"\ninsecure = true\n{line}')
    return load_settings({}, image | variables, tmp_path / "node.toml")


@pytest.mark.parametrize(
    "line", ['data_dir = "/volume"', 'client = "tcp://127.0.0.1:7001"', 'watch = "tcp://127.0.0.1:7201"']
)
def test_only_a_node_with_data_lets_the_image_override_its_file(tmp_path, line):
    name = line.split()[0]
    with pytest.raises(SettingsError, match=f"ASSENT_{name.upper()}=.* overrides {name} = .*node.toml"):
        in_the_image(tmp_path, line)
    (tmp_path / IDENTITY_NAME).touch()
    assert in_the_image(tmp_path, line).overridden


def test_a_file_may_repeat_the_image_and_an_operators_variable_overrides_it(tmp_path):
    assert in_the_image(tmp_path, f'data_dir = "{tmp_path}"').data_dir == tmp_path
    assert in_the_image(tmp_path, 'data_dir = "/volume"', ASSENT_DATA_DIR="/mine").data_dir.name == "mine"
