"""Keeps schedules and workers out of the processes in which `multiprocessing` repeats a program's imports.

May know: `multiprocessing`, if the program has loaded it. The parent has made the same imports, and does the
work. A fork server would go on with it after the parent's stop(). It also reaps every child, so a job would
read each of its commands as a success.
"""

import sys


def is_repeating_imports() -> bool:
    if (module := sys.modules.get("multiprocessing.process")) is None:
        return False
    if getattr(module.current_process(), "_inheriting", False):  # the main module; nothing public tells this
        return True
    is_of_server = "from multiprocessing.forkserver import main" in " ".join(sys.orig_argv)
    return is_of_server and module.parent_process() is None  # the modules of set_forkserver_preload()
