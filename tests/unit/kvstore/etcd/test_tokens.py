"""Passwords and tokens by themselves: what is right, and what somebody else has made."""

import asyncio
import random
import threading
from base64 import urlsafe_b64decode
from itertools import pairwise

import pytest

from kvstore.base.codes import MAX_USER_NAME_BYTES
from kvstore.etcd import seals
from kvstore.etcd.errors import TOO_MANY_REQUESTS, Refusal
from kvstore.etcd.tokens import Token, has_seal, is_genuine, sealed, sign
from kvstore.process import passwords
from kvstore.process.passwords import PasswordThreads, hashed, is_right
from kvstore.system.key_files import ClusterKeys, new_pair, read_client_keys, write_client_keys

WAIT_SECONDS = 10.0


def test_a_stored_hash_is_that_of_one_password_and_never_the_same():
    stored = hashed("sécret")
    assert is_right("sécret", stored) and not is_right("secret", stored)
    assert hashed("sécret") != stored and b"cret" not in stored


@pytest.mark.parametrize("stored", [b"", b"argon2:1", b"\xff", b"scrypt:1"])
def test_no_password_is_right_where_none_is_stored_or_a_later_version_stored_it(stored):
    assert not is_right("", stored)


def test_a_token_is_that_of_one_user_with_one_password():
    token = sign("ann", 1000, b"hash")
    read = Token.parse(str(token))
    assert read == token and is_genuine(read, b"hash")
    assert not is_genuine(read, b"another hash")
    assert not is_genuine(read, b"")
    for wrong in (token._replace(name="bob"), token._replace(made_at=1001), token._replace(signature="")):
        assert not is_genuine(wrong, b"hash")


@pytest.mark.parametrize(
    "text", ["", "a", "a.b.c", "....", "YQ==.1", "YQ==.é.c", "_w==.1.c", "YQ==.1." + "c" * 600]
)
def test_what_is_no_token_is_not_read(text):
    assert Token.parse(text) is None


def test_few_passwords_are_checked_at_once_and_a_crowd_is_refused():
    may_end = threading.Event()
    running = []

    def work():
        running.append(threading.current_thread())
        may_end.wait()

    async def main():
        threads = PasswordThreads(lambda: Refusal(*TOO_MANY_REQUESTS), 4)
        asked = [asyncio.ensure_future(threads.run(work)) for _ in range(5)]
        try:
            with pytest.raises(Refusal, match="too many requests"):
                await asyncio.wait_for(asked[4], WAIT_SECONDS)
            while len(running) < passwords.AT_ONCE:
                await asyncio.sleep(0.001)
            assert len(running) == passwords.AT_ONCE
        finally:
            may_end.set()
        await asyncio.gather(*asked[:4])
        assert len(running) == 4 and len(set(running)) == passwords.AT_ONCE
        threads.close()

    asyncio.run(main())


@pytest.mark.parametrize("seed", range(20))
def test_a_sealed_token_is_read_back_and_needs_one_of_its_secrets(seed):
    rng = random.Random(seed)
    name = "".join(rng.choices("ab~:@%.é", k=rng.choice([1, 2, 3, 127])))
    secrets = [rng.randbytes(32) for _ in range(3)]
    bare = sign(name, rng.randrange(1 << 32), b"hash")
    token = sealed(bare, secrets[:2])
    assert Token.parse(str(token)) == token and is_genuine(token, b"hash")
    assert has_seal(token, secrets[:1]) and has_seal(token, secrets[1:])
    assert not has_seal(token, secrets[2:]) and not has_seal(bare, secrets)
    assert not has_seal(sign("root", token.made_at, b"hash")._replace(seals=token.seals), secrets)
    assert urlsafe_b64decode(str(token).split(".")[0]).decode() == name  # as a proxy of release 0.2 reads it


def test_the_longest_token_is_read():
    token = sealed(sign("n" * MAX_USER_NAME_BYTES, 1 << 34, b"hash"), [b"one", b"two"])
    assert Token.parse(str(token)) == token


def test_proxies_that_are_one_step_of_a_rotation_apart_have_a_secret_in_common(tmp_path, monkeypatch):
    monkeypatch.setattr(seals, "READ_SECONDS", 0.0)
    keys, file = ClusterKeys(new_pair()), tmp_path / "root.key"
    write_client_keys(file, keys.root_client())
    proxy = seals.Seals(read_client_keys(file))
    steps = [set(proxy.secrets)]
    for _ in range(3):
        keys = keys.rotated()
        file.unlink()
        write_client_keys(file, keys.root_client())
        proxy.renew()
        steps.append(set(proxy.secrets))
    assert all(before & after for before, after in pairwise(steps))
    assert steps[-1] == {keys.root().secret} != steps[0]
