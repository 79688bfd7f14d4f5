"""Enforces deadlines on calls, no matter how the remote side behaves.

An SDK's timeout limits one read, and a service that sends its answer byte by byte never triggers it. Each call
therefore runs in its own daemon thread, which is abandoned at the deadline and ends when its connection does.
"""

import threading
from collections.abc import Callable
from concurrent.futures import Future

from quorum.connectors.models.http_errors import timed_out
from quorum.connectors.models.provider import FREE, CallError

MAX_ABANDONED = 100
"""Maximum number of abandoned threads still running. Beyond it no call is made."""


class Calls[T]:
    """Runs the calls to one service."""

    def __init__(self) -> None:
        self._abandoned: set[Future[T]] = set()

    def run(self, call: Callable[[], T], within_s: float) -> T:
        """Return or raise the result of a call. Raises CallError if it does not end in time.

        If no time is left or too many calls hang, the call is not started and costs nothing.
        """
        if within_s <= 0:
            raise CallError("timeout", "no time is left for the call", FREE, was_asked=False)
        if len(self._abandoned) >= MAX_ABANDONED:
            raise CallError("unavailable", f"{len(self._abandoned)} calls to it hang", FREE)
        result: Future[T] = Future()

        def work() -> None:
            try:
                result.set_result(call())
            except BaseException as error:  # noqa: BLE001 - re-raised in the calling thread
                result.set_exception(error)

        thread = threading.Thread(target=work, name="call", daemon=True)
        thread.start()
        thread.join(within_s)
        if not result.done():
            self._abandoned.add(result)
            result.add_done_callback(self._abandoned.discard)
            raise timed_out(within_s)
        return result.result()
