"""The protocol of feeds, which publish events to a sink until they are canceled or their source fails.

The host (streams/workers/feeds/feed_runner.py) writes to the topics, drops duplicates, reconnects with backoff and
collects metrics. A feed stores no cursor: `since` contains the newest event of each stream, and ids from the source
make duplicates recognizable.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Literal, NamedTuple, Protocol, runtime_checkable

from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import Event
from quorum.schemas.events.market import BarClosed, FundingSettled, QuoteTicked, TradeTicked
from quorum.schemas.events.texts import NewsPublished, TweetPosted

REMEMBERED_IDS = 100_000
"""Minimum number of recent events among which duplicates are recognized."""
EVENT_TYPES: dict[str, Any] = {
    "trades": TradeTicked,
    "quotes": QuoteTicked,
    "bars": BarClosed,
    "funding": FundingSettled,
    "news": NewsPublished,
    "tweets": TweetPosted,
}
"""The events that may come from outside, by their names in a feed's `publish`."""
ALL_BOOKS = ""
"""The key of an alert that concerns no single instrument."""
Stream = tuple[type[Event], str]
"""An event type and key that a feed publishes, such as (TradeTicked, "BTC/USDT@binance")."""


class Newest(NamedTuple):
    """The time, id and price of the last event that was published for one event type and key.

    A feed resumes after it.
    """

    occurred_at: int
    """Unix time in ns."""
    id: str
    price: float = 0.0
    """The bar's close or the quote's mid price; 0 for other events."""


def price_of(event: Event) -> float:
    """Return the close of a bar, the middle of a quote, or 0 for any other event."""
    if isinstance(event, QuoteTicked):
        return (event.bid + event.ask) / 2
    return event.close if isinstance(event, BarClosed) else 0.0


Since = Mapping[Stream, Newest]
"""The newest event of each stream. A stream without events has no entry."""


SplitFinding = Literal["no split", "unconfirmed", "no shares"]
"""What the books know of a price that looks like a split.

`no split`: a broker's share count or an operator has shown that. `unconfirmed`: a book holds shares at a broker, whose
count has not agreed since. `no shares`: there are none to count.
"""


class Sink(Protocol):
    """Receives a feed's events. No method blocks."""

    def now(self) -> int:
        """Return the host's time in ns. Feeds must use it for `observed_at`, and no other clock."""

    def put(self, event: Event) -> None:
        """Publish an event unless its id was published recently. Events of a stream keep the order of these calls."""

    def heartbeat(self) -> None:
        """Report that the source is alive although it sent no event, for example after a keep-alive."""

    def skip(self, why: str) -> None:
        """Count something that is deliberately not published. `why` is a fixed phrase of the feed, such as `no key`."""

    def refuse(self, reason: str, message: str = "") -> None:
        """Report unreadable or missing input. It is counted and logged with the start of `message`, and is not fatal.

        `reason` is the feed's own sentence; `message` is what the source sent.
        """

    def alert(self, key: str, alert: Alert) -> None:
        """Log a change in the health of an instrument's data, and tell the operators of the books that trade it.

        An alert of the kind `stale-data` says that its prices are held back or, as an `info`, flow again.
        """

    def check_split(self, key: str, at: int) -> SplitFinding | None:
        """Return what is known of an instrument's price of the time `at`; None means to ask again in a few seconds."""


class Feed(Protocol):
    """A source of events."""

    @property
    def streams(self) -> Sequence[Stream]:
        """The pairs of event type and key that the feed publishes, as far as its settings tell.

        The host tracks the newest event and the staleness of each.
        """

    async def run(self, sink: Sink, since: Since) -> None:
        """Publish everything the source sends from `since` on, until canceled.

        Raises FeedError if the source fails temporarily. The host then waits, at least as long as the error says, and
        calls again with an updated `since`. On cancellation, the feed must close its connections.
        """


@runtime_checkable
class ChargingFeed(Protocol):
    """A feed whose source bills what it sends."""

    def count_published(self, events: Iterable[Event], now: int) -> None:
        """Count today's events in its topics toward its cap, in case they were paid for on another machine."""


class RecentIds:
    """The ids of at least the last `size` events, in bounded memory."""

    def __init__(self, size: int = REMEMBERED_IDS) -> None:
        self._size = size
        self._ids: set[str] = set()
        self._older: set[str] = set()

    def __contains__(self, id_: str) -> bool:
        return id_ in self._ids or id_ in self._older

    def add(self, id_: str) -> bool:
        """Add an id, and return whether it is new."""
        if id_ in self:
            return False
        self._ids.add(id_)
        if len(self._ids) >= self._size:
            self._older = self._ids
            self._ids = set()
        return True
