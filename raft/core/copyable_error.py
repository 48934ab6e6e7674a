"""The base of the library's errors. May know nothing else, so that every file can use it."""

from typing import Any


class CopyableError(Exception):
    """An error that keeps its fields and its message on the way to another process."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Lets pickle and copy pass by `__init__`, whose arguments are not those in `args`."""
        state = self.__getstate__()
        slots = state[1] if isinstance(state, tuple) else {}
        return type(self).__new__, (type(self), *self.args), vars(self) | slots
