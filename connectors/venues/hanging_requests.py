"""Keeps a request that hangs from holding up a stop.

The request is never cut off, so a venue that is merely slow answers as soon as it would have. Only the transfer runs in
another thread, and an answer that nobody waits for is dropped.
"""

from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError, wait
from contextlib import suppress
from threading import Thread

from quorum.schemas.errors import VenueError

CHECK_S = 0.05


class GaveWayError(VenueError):
    """The caller has abandoned a request that is still running. Its outcome is unknown, as after a timeout."""


def first_answer[T](
    send: Callable[[], T], patience_s: float, gives_way: Callable[[], bool], may_repeat: Callable[[], bool]
) -> T:
    """Call `send` in a thread and return its result.

    If it takes longer than `patience_s` and `may_repeat()` is true, call it once more and return the first result.
    After `patience_s`, raise GaveWayError as soon as `gives_way()` is true.
    """

    def attempt(*, is_copy: bool) -> None:
        with suppress(InvalidStateError):  # the other one was faster
            try:
                answer.set_result(send())
            except Exception as error:  # noqa: BLE001 - the caller gets it
                if not is_copy:
                    answer.set_exception(error)

    answer = Future[T]()
    is_repeated = False
    Thread(target=lambda: attempt(is_copy=False), daemon=True).start()
    while not wait([answer], patience_s).done:
        if gives_way():
            raise GaveWayError("a request that hangs was given up, because a fill may need its stop")
        if not is_repeated and (is_repeated := may_repeat()):
            Thread(target=lambda: attempt(is_copy=True), daemon=True).start()
        patience_s = CHECK_S
    return answer.result()
