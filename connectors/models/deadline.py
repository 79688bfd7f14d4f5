"""Enforces deadlines on calls, no matter how the remote side behaves.

An SDK's timeout limits one read, and a service that sends its answer byte by byte never triggers it. Each call
therefore runs in its own daemon thread, which is abandoned at the deadline and ends when its connection does.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Generic, TypeVar

from quorum.connectors.models.provider import CallError
from quorum.connectors.models.refusals import timed_out

MAX_ABANDONED = 100
"""Maximum number of abandoned threads still running. Beyond it no call is made."""
T = TypeVar("T")


class Calls(Generic[T]):
    """Runs the calls to one service."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._abandoned = 0

    def run(self, call: Callable[[], T], within_s: float) -> T:
        """Return or raise the result of a call. Raises CallError if it does not end in time.

        If no time is left or too many calls hang, the call is not started and costs nothing.
        """
        if within_s <= 0:
            raise CallError("timeout", "no time is left for the call", prompt_tokens=0, reply_tokens=0)
        if self._abandoned >= MAX_ABANDONED:
            raise CallError("unavailable", f"{self._abandoned} calls to it hang", prompt_tokens=0, reply_tokens=0)
        done: SimpleQueue[T | BaseException] = SimpleQueue()
        finished = threading.Event()  # set by whichever side finishes first

        def work() -> None:
            try:
                done.put(call())
            except BaseException as error:  # noqa: BLE001 - re-raised in the calling thread
                done.put(error)
            with self._lock:
                self._abandoned -= finished.is_set()
                finished.set()

        threading.Thread(target=work, name="call", daemon=True).start()
        try:
            result = done.get(timeout=within_s)
        except Empty:
            with self._lock:
                self._abandoned += not finished.is_set()
                finished.set()
            raise timed_out(within_s) from None
        if isinstance(result, BaseException):
            raise result
        return result
