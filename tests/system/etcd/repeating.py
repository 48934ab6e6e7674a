"""A step that is repeated on a thread while something else goes on."""

import threading
from collections.abc import Callable


class Repeating:
    """Calls a function with 0, 1, 2, … until the end of the `with`.

    What the function raises ends the calls, and is raised again at the end of the `with`.
    """

    def __init__(self, step: Callable[[int], object], *, pause_seconds: float = 0.0) -> None:
        """The pause is before each call."""
        self.count = 0  # of the calls that succeeded
        self._step = step
        self._pause_seconds = pause_seconds
        self._error: Exception | None = None
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Repeating:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._thread.join()
        if self._error is not None:
            raise self._error

    def _run(self) -> None:
        try:
            while not self._is_over.wait(self._pause_seconds):
                self._step(self.count)
                self.count += 1
        except Exception as error:
            self._error = error
