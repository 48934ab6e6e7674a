"""The settings of the example for Django, with a header that pauses a worker after a statement of SQL."""

import signal

from django.db import connection

from examples.django_bank import settings

globals().update({name: value for name, value in vars(settings).items() if name.isupper()})
MIDDLEWARE = [f"{__name__}.pausing"]
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"stderr": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["stderr"]},
}


def pausing(respond):
    def middleware(request):
        left = int(request.headers.get("Pause-After", 0))

        def count(execute, *arguments):
            nonlocal left
            result = execute(*arguments)
            if (left := left - 1) == 0:
                signal.raise_signal(signal.SIGSTOP)
            return result

        with connection.execute_wrapper(count):
            return respond(request)

    return middleware
