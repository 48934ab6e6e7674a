"""The way from a beat to its broker. Celery connects once, and learns of a loss only when a send fails.

May know: Celery's scheduler and its connection; nothing of Assent.
"""

from contextlib import suppress
from typing import Any, Final

ANSWER_SECONDS: Final = 10.0  # for Redis, whose client would wait forever


def checked_producer(scheduler: Any) -> Any:
    """Returns the scheduler's producer, whose broker has just answered. Otherwise raises the error of one
    attempt to connect, whereas Celery would try for most of an hour and then end the beat."""
    if "producer" in vars(scheduler):
        with suppress(Exception):  # each transport has its own errors; a new connection may repair them
            _ask(scheduler.connection)
            return scheduler.producer
        disconnect(scheduler)
    try:
        connection = scheduler.connection
        if connection.transport.driver_type == "redis":
            limits = dict.fromkeys(("socket_timeout", "socket_connect_timeout"), ANSWER_SECONDS)
            connection.transport_options = limits | connection.transport_options
        # The retries go through the other addresses of `broker_url`.
        connection.ensure_connection(max_retries=len(connection.alt), interval_start=0, interval_step=0)
        return scheduler.producer
    except Exception:
        disconnect(scheduler)
        raise


def _ask(connection: Any) -> None:
    """The other transports have no question that is cheap and needs no further right."""
    if connection.transport.driver_type == "redis":
        connection.default_channel.client.ping()
    elif connection.transport.driver_type == "amqp":
        connection.channel().close()


def disconnect(scheduler: Any) -> None:
    """Drops what Celery has cached, without waiting for the broker."""
    vars(scheduler).pop("producer", None)
    if (connection := vars(scheduler).pop("connection", None)) is not None:
        with suppress(Exception):
            connection.collect()
