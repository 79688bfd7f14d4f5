"""Sends new books the latest bars, as commands in their journals."""

from collections.abc import Callable, Iterable, Sequence, Sized
from logging import getLogger

from quorum.schemas.book.book import Book
from quorum.schemas.events.control import HistoryGiven
from quorum.schemas.refusals import DUPLICATE
from quorum.schemas.topics import BOOKS
from quorum.streams.event_log import EventLog
from quorum.streams.ops.commands import command
from quorum.streams.supervisor.restart_loop import Turns, WorkerService

WAIT_S = 10.0
PAUSE_S = 0.5
log = getLogger("quorum.warmup")


def log_history_read(book: Book, tables: Sequence[Sized]) -> None:
    """Log how many bars each instrument warms up on. An event lists only those that the built-in indicators need."""
    for instrument, bars in zip(book.instruments, tables, strict=True):
        log.info("history read", extra={"book": book.name, "instrument": instrument.id, "bars": len(bars)})


class WarmUpSender(WorkerService):
    """Sends each book the historical bars on which its indicators warm up. A book that already has them keeps them."""

    def __init__(self, event_log: EventLog, histories: Callable[[], Iterable[HistoryGiven]]) -> None:
        """`histories` reads them from an archive or a venue, and is called when the service runs."""
        self._event_log = event_log
        self._histories = histories

    def turns(self) -> Turns:
        """Send each book its warm-up bars, until its journal has them. Raises whatever fetching the bars raises."""
        for history in self._histories():
            yield 0
            yield from self._send(history)

    def _send(self, history: HistoryGiven) -> Turns:
        """Send a history once its book has started, and repeat this until the journal contains it."""
        while True:
            has_book_started = any(self._event_log.newest(BOOKS, history.key))
            if has_book_started:
                outcome = command(self._event_log, history, WAIT_S)

                # A refusal as a duplicate means that an earlier try has reached the journal.
                if outcome.seq > 0 or outcome.refusal_code == DUPLICATE:
                    log.info("history given", extra={"book": history.key, "instrument": history.instrument})
                    return
            yield PAUSE_S
