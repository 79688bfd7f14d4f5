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
from quorum.files.user_folders import add_books_folder_to_user_index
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
            self.log_found_at_start = None  # a first run: `run` will create the log
            return 0
        self.opened.enter_context(self._store.owned())
        apply_settings_sent_while_down(self.event_log)
        self.registry.load()
        last_progress = self._store.last(PROGRESS)
        return self._store.event(last_progress).seq if last_progress else 0

    def add_archiver(self, lake: str) -> None:
        """Add the service that moves old events to Parquet: to `lake`, or else within the book's folder.

        Raises QuorumError if `lake` is no valid address. It need not be reachable.
        """
        if "://" in lake and not lake.startswith(S3_PREFIX):
            raise QuorumError(f"--lake {lake}: give a folder or s3://BUCKET/PREFIX")

        # The log stores the address, so a folder is made absolute: a later start may be from another directory.
        lake_address = ""
        if lake:
            location = lake if lake.startswith(S3_PREFIX) else str(Path(lake).resolve())
            lake_address = open_store(location).where
        self.services["archiver"] = partial(EmbeddedArchiver, self.event_log, self._clock, lake_address)

    def add_alerts(self, path: Path) -> None:
        """Add the services that deliver alerts. Raises QuorumError if the file is invalid or a secret is missing."""
        from quorum.streams.transports.embedded.alerter import EmbeddedAlerter
        from quorum.streams.workers.alerts.alerting import Sentinel

        dispatch = self.load_dispatch(path)
        self.services["alerts"] = lambda: EmbeddedAlerter(self.event_log, dispatch)
        self.services["sentinel"] = lambda: Sentinel(
            self.event_log.where, lambda: self._store.failure, dispatch, "disk"
        )

    def add_executor(self, book: Book, name: str, url: str, keys: Credentials, *, cannot_withdraw: bool) -> None:
        """Add the executor of the real account `name`, after checking that its API key and settings are safe.

        Raises VenueError if they are not. If the venue is down, the executor checks as soon as it is back.
        `cannot_withdraw` is the operator's assurance that the key cannot withdraw funds.
        """
        self.hide(keys.secrets)
        venue = self.opened.enter_context(closing(open_venue(book, name, keys, url, self._clock)))

        # The check has to pass only once. Trying it now refuses an unsafe key before anything starts.
        check_safety = cache(partial(require_safe, venue, cannot_withdraw=cannot_withdraw))
        outage_during(check_safety)  # only logs an outage of the venue, and raises any other failure

        executor = partial(
            EmbeddedVenueExecutor, self.event_log, book, name, venue, self.health, self._clock, check_safety
        )
        self.services[f"executor {name}"] = executor

    def run(self, *prepare: Callable[[], None], display: AbstractContextManager[object]) -> None:
        """Start the desk, call `prepare`, and run the services within `display` until a signal comes."""
        # `resume` has locked a log that existed. A new one is created and locked only now.
        with self.serving() as stopping, nullcontext() if self.log_found_at_start else self._store.owned():
            add_books_folder_to_user_index()  # so that commands in other shells find this book
            worker = EmbeddedWorker(self.event_log, self.registry, self.health, self._clock)
            with worker.deciding(stopping):
                for preparation in prepare:
                    preparation()
                with display:
                    worker.run(self.services, stopping)
        self.registry.load()  # the caller reads from it whether the book has retired meanwhile


def apply_settings_sent_while_down(event_log: EmbeddedLog) -> None:
    """Process the changes to settings and limits that were sent while the book was not running.

    This must happen before edits of the book's file are applied and before executors start.
    """
    store = event_log.store
    unread_commands = (row for page in store.pages({CONTROL: store.inputs_read()[CONTROL]}) for row in page)
    change_positions = [
        row.position for row in unread_commands if isinstance(store.event(row), BookChangeRequested | RulesChanged)
    ]
    if not change_positions:
        return

    # Run the book, without feeds or executors, until it has read the last of these changes.
    runner = EmbeddedRunner(event_log)
    runner.recover()
    while store.inputs_read()[CONTROL] < change_positions[-1]:
        runner.turn()


def capped_by_file(book: Book, file: Book) -> Book:
    """Return the book with account limits no higher than the file's, because no command may raise an executor's.

    Raises QuorumError if the book trades real money while its file says `testnet`, which would mislead the user.
    """
    says_testnet = any(account.testnet for account in file.accounts.values())
    trades_real_money = any(not account.testnet for account in book.accounts.values())
    if says_testnet and trades_real_money:
        raise QuorumError(f"{book.name} trades REAL MONEY, but its file says `testnet`; remove that, or use a new name")

    accounts = {name: account.tightened(file.accounts.get(name, account)) for name, account in book.accounts.items()}
    return replace(book, accounts=accounts)
