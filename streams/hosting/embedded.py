"""Assembles and runs the process of one book whose log is in SQLite."""

from collections.abc import Callable
from contextlib import AbstractContextManager, closing, nullcontext
from functools import cache, partial
from pathlib import Path

from msgspec.structs import replace

from quorum.connectors.store.opening import open_store
from quorum.connectors.store.protocol import S3_PREFIX
from quorum.connectors.venues.adapter_choice import open_venue
from quorum.connectors.venues.credentials import Credentials
from quorum.files.user_folders import remember_books_folder
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.control import BookChangeRequested, RulesChanged
from quorum.schemas.topics import CONTROL, PROGRESS
from quorum.streams.hosting.process import Process
from quorum.streams.supervisor.monitoring.pages import LOCAL
from quorum.streams.transports.embedded.archiver import EmbeddedArchiver
from quorum.streams.transports.embedded.executor import EmbeddedVenueExecutor
from quorum.streams.transports.embedded.host import EmbeddedRunner
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.embedded.worker import EmbeddedWorker
from quorum.streams.workers.executor.live_executor import outage_during, require_safe
from quorum.streams.workers.sequencer.clock import SteadyClock


class EmbeddedProcess(Process):
    """The process of a book with an embedded log. A new log is created last, so a failed start leaves none."""

    event_log: EmbeddedLog

    def __init__(self, book: str, port: int) -> None:
        """`port` is that of the health pages."""
        super().__init__(EmbeddedLog.of(book), book, port, LOCAL)
        self._store = self.opened.enter_context(closing(self.event_log.store))
        self._clock = SteadyClock()

    def resume(self) -> int:
        """Lock the log if it exists, and return the number of the last journal record that the desk processed, or 0.

        Raises QuorumError if another process runs the book.
        """
        if not self._store.exists:
            self.past = None
            return 0
        self.opened.enter_context(self._store.owned())
        take_waiting_changes(self.event_log)
        self.registry.load()
        decided = self._store.last(PROGRESS)
        return self._store.event(decided).seq if decided else 0

    def add_archiver(self, lake: str) -> None:
        """Add the part that moves old events to Parquet: to `lake`, or else within the book's folder.

        Raises QuorumError if `lake` is no valid address. It need not be reachable.
        """
        if "://" in lake and not lake.startswith(S3_PREFIX):
            raise QuorumError(f"--lake {lake}: give a folder or s3://BUCKET/PREFIX")
        place = lake and open_store(lake if lake.startswith(S3_PREFIX) else str(Path(lake).resolve())).where
        self.parts["archiver"] = partial(EmbeddedArchiver, self.event_log, self._clock, place)

    def add_alerts(self, path: Path) -> None:
        """Add the parts that deliver alerts. Raises QuorumError if the file is invalid or a secret is missing."""
        from quorum.streams.transports.embedded.alerter import EmbeddedAlerter
        from quorum.streams.workers.alerts.alerting import Sentinel

        dispatch = self.dispatch_of(path)
        self.parts["alerts"] = lambda: EmbeddedAlerter(self.event_log, dispatch)
        self.parts["sentinel"] = lambda: Sentinel(self.event_log.where, lambda: self._store.failure, dispatch, "disk")

    def add_executor(self, book: Book, name: str, url: str, keys: Credentials, *, cannot_withdraw: bool) -> None:
        """Add the executor of the real account `name`, after checking that its API key and settings are safe.

        Raises VenueError if they are not. If the venue is down, the executor checks as soon as it is back.
        `cannot_withdraw` is the operator's assurance that the key cannot withdraw funds.
        """
        self.hide(keys.secrets)
        venue = self.opened.enter_context(closing(open_venue(book, name, keys, url, self._clock)))
        check = cache(partial(require_safe, venue, cannot_withdraw=cannot_withdraw))  # it has to pass only once
        outage_during(check)
        executor = partial(EmbeddedVenueExecutor, self.event_log, book, name, venue, self.health, self._clock, check)
        self.parts[f"executor {name}"] = executor

    def run(self, *prepare: Callable[[], None], display: AbstractContextManager[object]) -> None:
        """Start the desk, call `prepare`, and run the parts within `display` until a signal comes."""
        with self.serving() as stopping, nullcontext() if self.past else self._store.owned():
            remember_books_folder()
            worker = EmbeddedWorker(self.event_log, self.registry, self.health, self._clock)
            with worker.deciding(stopping):
                for step in prepare:
                    step()
                with display:
                    worker.run(self.parts, stopping)
        self.registry.load()


def take_waiting_changes(event_log: EmbeddedLog) -> None:
    """Process the changes to settings and limits that were sent while the book was not running.

    This must happen before edits of the book's file are applied and before executors start.
    """
    store = event_log.store
    rows = (row for page in store.pages({CONTROL: store.metadata("inputs_read")}) for row in page)
    if waiting := [row.position for row in rows if isinstance(store.event(row), BookChangeRequested | RulesChanged)]:
        host = EmbeddedRunner(event_log)
        host.recover()
        while store.metadata("inputs_read") < waiting[-1]:
            host.turn()


def capped_by_file(book: Book, file: Book) -> Book:
    """Return the book with account limits no higher than the file's, because no command may raise an executor's."""
    if any(ours.testnet and not its.testnet for ours in file.accounts.values() for its in book.accounts.values()):
        raise QuorumError(f"{book.name} trades REAL MONEY, but its file says `testnet`; remove that, or use a new name")
    accounts = {name: each.tightened(file.accounts.get(name, each)) for name, each in book.accounts.items()}
    return replace(book, accounts=accounts)
