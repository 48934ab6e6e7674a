"""Runs the phases of a node with seeds on this machine: with its disk, its name server and its clock."""

import gc
import logging
import os
import random
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import closing
from functools import partial

from kvstore.node.config.settings import NodeSettings
from kvstore.node.seeded.phase import SeedEnvironment
from kvstore.node.seeded.run_loop import RunLoop
from kvstore.node.seeded.seed_addresses import SeedAddresses
from kvstore.node.seeded.successor_watch import SuccessorWatch
from kvstore.node.source_watch import RestoreSource
from kvstore.process.child_python import FIRST_START_VARIABLE
from raft.disk.data_directory import DataDirectory
from raft.disk.file_system import FailStop, Files, OsFiles
from raft.disk.held_directory import hold
from raft.storage import StorageError
lazy from kvstore.node.restore_source import read_source
lazy from kvstore.node.seeded.first_state import SourceUnusable, restore_first_state

log = logging.getLogger("assent.seeds")

RunPhase = Callable[[NodeSettings, RunLoop, DataDirectory | None], None]
"""Runs one phase until it is stopped: it serves with the directory, and waits without one."""


def run_seeded(settings: NodeSettings, run_phase: RunPhase, is_stopping: Callable[[], bool]) -> None:
    """Returns when the process is told to stop. Raises what `run_phase` raises, unless a rebuild repairs
    it."""
    restorer = _Restorer(settings, lambda: loop.files)
    with closing(SeedAddresses(settings)) as addresses:

        def look_up(is_searching: bool) -> Mapping[str, tuple[str, ...]]:
            found = addresses.look_up(is_searching)
            if not restorer.is_busy and addresses.has_moved():
                log.warning("event=own_address_changed reason='the node opens its ports again'")
                loop.stop()
            return found

        successor_of = SuccessorWatch(settings).successor_of
        read = partial(_begin_reading, settings)
        world = SeedEnvironment(look_up, restorer.begin, random.SystemRandom(), time.time, successor_of, read)
        world = world._replace(is_first_start=FIRST_START_VARIABLE in os.environ)
        loop: RunLoop = RunLoop(settings, OsFiles(), world)
        with closing(loop):
            while not is_stopping():
                _run_once(addresses.with_own_address(), loop, run_phase)
                gc.unfreeze()  # the store of the last phase has cycles
                gc.enable()


def _run_once(settings: NodeSettings, loop: RunLoop, run_phase: RunPhase) -> None:
    try:
        directory = loop.open()
        try:
            run_phase(settings, loop, directory)
        finally:
            if directory is not None:
                directory.close()
    except StorageError as error:
        loop.end(error)
    else:
        loop.end()


def _begin_reading(settings: NodeSettings) -> Future[RestoreSource]:
    result = Future[RestoreSource]()

    def read() -> None:

        try:
            result.set_result(read_source(settings.restore_from, settings.encryption_key))
        except Exception as error:  # whatever a storage sends, it only makes this source unknown
            result.set_result(RestoreSource("unreadable", repr(error)))

    threading.Thread(target=read, name="source", daemon=True).start()
    return result


class _Restorer:
    """Restores in a thread, so that the node goes on answering. The thread does not keep the process
    alive."""

    def __init__(self, settings: NodeSettings, files: Callable[[], Files]) -> None:
        """`files` returns those of the directory that the node holds."""
        self._settings = settings
        self._files = files
        self._last: Future[bool | str] | None = None

    @property
    def is_busy(self) -> bool:
        return self._last is not None and not self._last.done()

    def begin(self, cluster_id: int, storage_id: int, members: dict[str, str]) -> Future[bool | str]:
        files, path = self._files(), self._settings.data_dir
        held = FailStop(files).call(path, hold, files, path)  # the thread may outlast the node's own hold
        result = self._last = Future[bool | str]()

        def restore() -> None:

            try:
                ids = cluster_id, storage_id
                result.set_result(restore_first_state(self._settings, *ids, members, held.files))
            except SourceUnusable as error:
                result.set_result(str(error))
            except Exception as error:  # it ends the node, in the thread of its loop
                result.set_exception(error)
            finally:
                held.release()

        threading.Thread(target=restore, name="restore", daemon=True).start()
        return result
