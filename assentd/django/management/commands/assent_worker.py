"""`manage.py assent_worker`: runs a backend's tasks until SIGTERM or Ctrl-C, and then drains.

May know: Django's commands, threads and signals, and a queue's worker.
"""

import logging
import os
import signal
import threading
import time
from argparse import ArgumentParser
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any, Final

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.management import BaseCommand, CommandError
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, task_backends

from assentd.django.backend import Backend, is_queue_name
from assentd.django.records import QUEUE_NAME_RULE
from assentd.django.runner import Runner
from kvstore.client import Client
from kvstore.client.arguments import to_seconds
from kvstore.errors import AssentError
from kvstore.recipes import Queue, Worker
from kvstore.recipes.queue_worker import STOP_SECONDS
from kvstore.system.this_system import after_fork

_LOOK_SECONDS: Final = 0.1
_EXIT_SECONDS: Final = 2.0  # for the usual exit, which waits for the threads of interrupted tasks


class Command(BaseCommand):
    help = "Runs the tasks of a backend of Assent. At SIGTERM or Ctrl-C, it lets the running ones finish."
    _runner: Runner | None = None

    def add_arguments(self, parser: ArgumentParser) -> None:
        add = parser.add_argument
        add("--concurrency", type=int, default=1, metavar="N", help="Tasks at a time, for each queue (1).")
        add("--queue", action="append", metavar="NAME", help="Serve only this queue. May be repeated.")
        add("--backend", default=DEFAULT_TASK_BACKEND_ALIAS, metavar="ALIAS", help="The backend in TASKS.")
        add(
            "--stop-seconds",
            default=STOP_SECONDS,
            metavar="SECONDS",
            help="How long running tasks may take after the signal (25). Then they go to another worker.",
        )

    def run_from_argv(self, argv: list[str]) -> None:
        code = 1
        try:
            super().run_from_argv(argv)
            code = 0
        finally:
            if self._runner is not None and self._runner.running:
                timer = threading.Timer(_EXIT_SECONDS, os._exit, [code])
                timer.daemon = True
                timer.start()

    def handle(self, *_: str, **options: Any) -> None:
        if not (settings.LOGGING or settings.DEBUG):  # Django would only send mails
            handler = logging.StreamHandler()
            handler.setLevel(logging.INFO if options["verbosity"] else logging.WARNING)
            logging.basicConfig(handlers=[handler], format="%(asctime)s %(levelname)s %(message)s")
        signals: list[int] = []
        with ExitStack() as handlers:
            for number in (signal.SIGTERM, signal.SIGINT):
                former = signal.signal(number, lambda number, _: signals.append(number))
                handlers.callback(signal.signal, number, former)
            after_fork(handlers.close)  # a task may want to end its children
            self._work(options, signals)

    def _work(self, options: dict[str, Any], signals: list[int]) -> None:
        try:
            stop_seconds = to_seconds("--stop-seconds", options["stop_seconds"])
            backend = task_backends[options["backend"]]
            if not isinstance(backend, Backend):
                raise ValueError(f"TASKS[{backend.alias!r}]['BACKEND'] is not 'assentd.django.Backend'")
            names, runner = _queue_names(backend, options["queue"]), Runner(backend)
            self._runner = runner
            workers = [_start(runner, name, options["concurrency"]) for name in names]
        except (AssentError, ImproperlyConfigured, ValueError) as error:
            raise CommandError(error) from None
        if options["verbosity"]:
            self.stdout.write(f"Worker {runner.worker_id} serves {', '.join(map(backend.queue_path, names))}")
            self.stdout.flush()
        if error_of_end := _serve(runner, workers, signals, stop_seconds):
            raise CommandError(error_of_end)


def _queue_names(backend: Backend, asked: list[str] | None) -> list[str]:
    names = sorted(set(asked or backend.queues))
    if not names:
        raise ValueError("QUEUES is empty, so name each queue with --queue")
    for name in names:
        if backend.queues and name not in backend.queues:
            raise ValueError(f"--queue: {name!r} is none of {', '.join(sorted(backend.queues))}")
        if not is_queue_name(name):
            raise ValueError(f"--queue: {QUEUE_NAME_RULE}")
    return names


def _start(runner: Runner, name: str, concurrency: int) -> Worker[Client]:
    path, options = runner.backend.queue_path(name), runner.backend.config
    queue = Queue(runner.client, path, ttl_seconds=options.ttl_seconds, max_seconds=options.max_seconds)
    return queue.work(runner, concurrency=concurrency)


def _serve(
    runner: Runner, workers: list[Worker[Client]], signals: list[int], stop_seconds: float
) -> Exception | None:
    """Returns the error that has ended a worker. A signal's handler only notes it, so this loop looks."""
    errors: list[Exception] = []

    def in_threads(call: Callable[[Worker[Client]], object]) -> list[threading.Thread]:
        def run(worker: Worker[Client]) -> None:
            try:
                call(worker)
            except Exception as error:
                errors.append(error)

        threads = [threading.Thread(target=run, args=[each], daemon=True) for each in workers]
        for thread in threads:
            thread.start()
        return threads

    in_threads(Worker.wait)
    while not (signals or errors or runner.error):
        if any(each._slots.are_blocked for each in workers):  # only a new process gets rid of their threads
            errors.append(TimeoutError("tasks hang beyond max_seconds in all threads of a queue"))
        time.sleep(_LOOK_SECONDS)
    stops = in_threads(partial(Worker.stop, wait_seconds=stop_seconds))
    while any(each.is_alive() for each in stops):
        if signals.count(signal.SIGINT) > 1:  # a second Ctrl-C
            signals.clear()
            in_threads(partial(Worker.stop, wait_seconds=0))
        time.sleep(_LOOK_SECONDS)
    return runner.error or next(iter(errors), None)
