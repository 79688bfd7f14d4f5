"""Remembers what has crashed in this process, so that the process does not exit with 0."""

import threading
from logging import getLogger
from traceback import walk_tb

CRASHED = 70
"""Exit code of a process in which a part has crashed or hung."""
CRASHES: set[str] = set()
"""Names of the parts and threads that have crashed."""
log = getLogger("quorum.worker")


def note_crash(part: str) -> None:
    """Log the exception that is being handled as a crash of `part`, a component that will be restarted.

    The crash is remembered, so that the process does not exit with 0.
    """
    CRASHES.add(part)
    log.critical("restarting after a crash", extra={"part": part}, exc_info=True)  # noqa: LOG014 - called by handlers


def watch_threads() -> None:
    """Install a hook that records a crash whenever an exception ends a thread in Quorum's code.

    The process then does not exit with 0. By itself, Python would only print the exception.
    """
    print_it = threading.excepthook

    def on_exception(ended: threading.ExceptHookArgs) -> None:
        modules = (frame.f_globals.get("__name__", "") for frame, _ in walk_tb(ended.exc_traceback))
        if any(name.startswith("quorum.") for name in modules):
            CRASHES.add(ended.thread.name if ended.thread else "a thread")
        print_it(ended)

    threading.excepthook = on_exception
