"""Graceful shutdown: the first SIGTERM or SIGINT stops the services, the second exits immediately."""

import os
import signal
import sys
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from logging import getLogger
from types import FrameType
from typing import NoReturn

from quorum.runtime.crashes import CRASHED

SIGNALS = (signal.SIGTERM, signal.SIGINT)
END_S = 20.0
"""Seconds that the services have to end after the first signal."""
WAKE_S = 0.5
log = getLogger("quorum.shutdown")


class _Stopping(threading.Event):
    """An event whose waiters wake up now and then, because only the main thread runs the handlers of signals.

    Another thread may receive the signal, as when it creates a Kafka client, and that wakes nobody.
    """

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the event is set or `timeout` seconds have passed, and return whether it is set."""
        # An endless wait is made of short ones, so that the main thread wakes up to run a pending signal handler.
        while timeout is None and not super().wait(WAKE_S):
            pass
        return super().wait(timeout)


@contextmanager
def stop_on_signal() -> Iterator[threading.Event]:
    """Yield an event that the first signal sets, and restore the previous handlers at the end. Main thread only.

    A second signal exits immediately with 128 plus its number. If the block has not ended `END_S` after the first
    signal, the process exits by itself. The log is consistent at all times, so either exit costs only the work
    since the last snapshot.
    """
    stopping = _Stopping()
    ended = threading.Event()
    was_signaled = False

    def on_signal(signum: int, frame: FrameType | None) -> None:
        """Begin a graceful shutdown at the first signal. At the second, exit with a shell's status for that signal."""
        nonlocal was_signaled
        del frame
        if was_signaled:
            os._exit(128 + signum)
        was_signaled = True
        # The handler interrupts the main thread, which may hold the lock of the event or the log. Use another thread.
        threading.Thread(target=_stop_within_deadline, args=(stopping, ended, signum), daemon=True).start()

    previous_handlers = {signum: signal.signal(signum, on_signal) for signum in SIGNALS}
    try:
        yield stopping
    finally:
        ended.set()
        for signum, handler in previous_handlers.items():
            signal.signal(signum, handler)


def end_process(reason: str) -> NoReturn:
    """Log `reason` and where each thread is, and exit immediately, without waiting for any of them."""
    try:
        log.critical(reason, extra={"stacks": _stacks()})
    finally:
        os._exit(CRASHED)


def _stacks() -> dict[str, list[str]]:
    """Return each thread's calls, innermost first. After a hang, nothing else shows what the process waited for."""
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    stacks = {}
    for ident, frame in sys._current_frames().items():  # noqa: SLF001 - documented, despite its name
        calls = [f"{caller.f_code.co_qualname}:{line}" for caller, line in traceback.walk_stack(frame)]
        stacks[f"{names.get(ident, 'native')} {ident}"] = calls
    return stacks


def _stop_within_deadline(stopping: threading.Event, ended: threading.Event, signum: int) -> None:
    """Tell the services to stop, and end the process if they have not `ended` within `END_S`."""
    stopping.set()
    log.info("stopping; a second signal exits immediately", extra={"signal": signal.Signals(signum).name})
    if not ended.wait(END_S):
        end_process("some parts did not stop in time; exiting anyway")
