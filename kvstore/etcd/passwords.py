"""The name under which programs import the hashing of passwords, for `client.users.set_password()`."""

from kvstore.process.passwords import hashed, is_right

__all__ = ["hashed", "is_right"]
