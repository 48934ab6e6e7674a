"""The key files of the library and of the service: each reader knows the other's, and shows no secret."""

import base64
import traceback

import pytest

from actors.shared_key import SharedKey, make_key_file
from kvstore.system.key_files import ClusterKeys, KeyFileUnusable, new_pair, read_keys, write_cluster_keys


@pytest.fixture
def files(tmp_path):
    make_key_file(library := tmp_path / "replica.key")
    write_cluster_keys(service := tmp_path / "cluster.key", ClusterKeys(new_pair()))
    return library, service


def test_each_reader_names_the_file_of_the_other(files):
    library, service = files
    with pytest.raises(KeyFileUnusable, match="of the library"):
        read_keys(library)
    with pytest.raises(ValueError, match="of the service"):
        SharedKey(service)


def test_a_content_in_place_of_a_name_is_not_shown(files):
    library, service = (file.read_text() for file in files)
    for given in (
        library,
        library.strip(),
        library[-65:-1],
        base64.b64encode(library.encode()).decode(),
        service,
    ):
        for read in (SharedKey, read_keys):
            with pytest.raises((OSError, KeyFileUnusable), match="give its name") as raised:
                read(given)
            assert given[-40:-1] not in "".join(traceback.format_exception(raised.value))


def test_a_library_key_may_have_a_byte_order_mark_and_warns_if_all_can_read_it(files, caplog):
    library, _ = files
    pair = SharedKey(library).pair
    assert not caplog.records
    library.write_text(library.read_text(), encoding="utf-8-sig")
    library.chmod(0o644)
    assert SharedKey(library).pair == pair and "event=key_file_readable" in caplog.text
