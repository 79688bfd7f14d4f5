"""What every long-running command assembles: logs without secrets, health pages, and services that suit any log."""

import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from getpass import getuser
from pathlib import Path
from typing import TYPE_CHECKING, Self

from quorum.runtime.environment import VARIABLES
from quorum.schemas.book.book import Book
from quorum.schemas.book.voters import KEYED
from quorum.schemas.events.control import HistoryGiven
from quorum.streams.event_log import EventLog
from quorum.streams.supervisor import shutdown
from quorum.streams.supervisor.monitoring import logs
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.pages import serve
from quorum.streams.supervisor.restart_loop import WorkerService
from quorum.streams.workers.sequencer.registry import Registry

if TYPE_CHECKING:
    from quorum.streams.workers.alerts.delivery import Dispatch
    from quorum.streams.workers.feeds.book_feeds import FeedPlan

_SECRET_VARIABLE = re.compile(r"QUORUM_ALERT_.*|.*_(KEY|TOKEN|SECRET|PASSWORD)")
"""Environment variables whose values are kept out of logs, also for books that start later."""


class Process:
    """A process that runs until a signal stops it. As a context manager, it closes what its services have opened."""

    def __init__(self, event_log: EventLog, name: str, port: int, host: str, secrets: Iterable[str] = ()) -> None:
        """Set up logging, with `secrets` hidden. The health pages will listen on `host` and `port`."""
        self.event_log = event_log
        self._name = name
        self._health_port = port
        self._health_host = host
        self._secrets = [value for variable, value in VARIABLES.items() if _SECRET_VARIABLE.fullmatch(variable)]
        self.hide(secrets)
        self.health = Health(name)
        self.registry = Registry(event_log)
        self.opened = ExitStack()
        """The connections and files to close at the end."""
        self.services: dict[str, Callable[[], WorkerService]] = {}
        """Factories of the services to run besides the roles, by name."""
        self.log_found_at_start: EventLog | None = event_log
        """The log, or None if it did not exist at the start."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.opened.close()

    def hide(self, secrets: Iterable[str]) -> None:
        """Keep further secrets out of the logs."""
        self._secrets += secrets
        logs.configure(self._name, secrets=self._secrets)

    @contextmanager
    def serving(self) -> Iterator[threading.Event]:
        """Serve the health and metrics pages during the block. Yield an event that is set on a shutdown signal."""
        with shutdown.stop_on_signal() as stopping, serve(self.health, self._health_port, self._health_host):
            yield stopping

    def load_dispatch(self, path: Path) -> Dispatch:
        """Load the alert routes file at `path`, and return its rules with the opened channels and the heartbeat URL.

        Raises QuorumError if the file is invalid or a secret is missing.
        """
        from quorum.connectors.alerts.channels import open_channels
        from quorum.connectors.alerts.routes import load_routes
        from quorum.connectors.alerts.transports import url_in
        from quorum.streams.workers.alerts.delivery import Dispatch

        routes = load_routes(path)
        heartbeat = url_in(routes.heartbeat_env) if routes.heartbeat_env else ""
        return Dispatch(routes, open_channels(routes), heartbeat)

    def add_warm_up(self, archive: str, books: Sequence[Book]) -> None:
        """Add the service that warms up the books' indicators with the newest bars of `archive`, a path or a URL."""
        from quorum.connectors.store.protocol import place_of
        from quorum.replay.warm_up_events import LiveHistory
        from quorum.streams.ops.warm_up_bars import histories
        from quorum.streams.ops.warmup import WarmUpSender

        def read_warm_up_bars() -> Iterator[HistoryGiven]:
            """Yield one event with recent bars for each instrument of each book, as sent by this process's user."""
            for book in books:
                yield from histories(place_of(archive), book, time.time_ns(), getuser(), LiveHistory)

        self.services["warm-up"] = lambda: WarmUpSender(self.event_log, read_warm_up_bars)

    def add_feeds(self, books: Sequence[Book], plan: FeedPlan) -> None:
        """Add the feeds of the books, which also warm them up."""
        from quorum.streams.workers.feeds.book_feeds import SERVICE_NAME, BookFeeds

        names = {book.name for book in books}
        self.services[SERVICE_NAME] = lambda: BookFeeds(
            self.event_log, self.registry, names, plan, self.health, getuser()
        )


def model_api_keys(books: Sequence[Book]) -> list[str]:
    """Return the API keys of the books' hosted models, to keep them out of logs.

    Raises BookError if a model has no key or no price, because the gateway could not call it.
    """
    from quorum.connectors.budget import CappedBudget
    from quorum.connectors.models import model_clients
    from quorum.connectors.models.keys import NO_KEY, address_of

    keys: set[str] = set()
    for book in books:
        # The clients are built only for the errors that this raises.
        model_clients(book, CappedBudget(book.budget), lambda _: None, lambda: 0)
        asked_models = [book.models[name] for name in book.asked]
        hosted_models = [model for model in asked_models if model.kind in KEYED]
        keys.update(address_of(model).key for model in hosted_models)
    return sorted(keys - {NO_KEY})
