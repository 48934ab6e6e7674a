"""The logger of the client library.

`logging` is loaded with the first message, because loading it takes longer than a short command.
"""

lazy from logging import Logger, getLogger

# The command line sets this, because it tells of losses in its own words. Its servers have handlers.
losses_need_handler = False
# A shorter outage is not logged. Servers and waiting commands set this, because they sit out elections.
quiet_outage_seconds = 0.0


def client_log() -> Logger:

    return getLogger("assent.client")


def log_loss(message: str, *arguments: object) -> None:
    """Warns of a lost lock or lease, or of the loss and the recovery of the cluster."""
    log = client_log()
    if not losses_need_handler or log.hasHandlers():
        log.warning(message, *arguments)


def log_callback(name: str) -> None:
    """Logs the exception that a function of the program has raised. The client goes on."""
    client_log().exception("event=callback_failed callback=%s", name)
