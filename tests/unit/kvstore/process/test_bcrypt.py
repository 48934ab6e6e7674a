"""The passwords that come from etcd. Versions of bcrypt differ in what they do with long and broken input."""

import bcrypt
import pytest

from kvstore.process.passwords import is_right


@pytest.mark.parametrize("password", ["secret", "geheimnisträger", "long" * 30])
def test_a_hash_like_that_of_etcd_takes_its_password_and_no_other(password: str) -> None:
    stored = bcrypt.hashpw(password.encode()[:72], bcrypt.gensalt(4, prefix=b"2a"))
    assert is_right(password, stored)
    assert not is_right("x" + password, stored)


@pytest.mark.parametrize("stored", [b"$2", b"$2a$04$short", b"$2a$04$" + b"!" * 53, b"$2a$99$" + b"." * 53])
def test_a_broken_hash_takes_no_password(stored: bytes) -> None:
    assert not is_right("secret", stored)
