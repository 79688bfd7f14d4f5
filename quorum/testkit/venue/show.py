"""A lively market with headlines, for instruments at `@testvenue`: the test venue as Binance, with an RSS feed.

Each asset goes through stories of good, bad or dull news. Most stories move the price as their tone suggests, a few
seconds after the first headline; the others move it the opposite way. The first ones are true, so a trade comes soon.
"""

import re
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from decimal import Decimal
from email.utils import formatdate
from itertools import cycle
from threading import Event, Thread
from typing import NamedTuple, cast
from xml.sax.saxutils import escape

import numpy as np

from quorum.connectors.feeds.from_instruments import TEST_VENUE, exchange_feed
from quorum.connectors.feeds.settings import Kind, RssFeed
from quorum.replay.synthetic.stories import asset_name, headline
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.errors import FeedError
from quorum.schemas.events.market import BarClosed
from quorum.streams.event_log import EventLog
from quorum.testkit.venue.server import HttpRequest, HttpResponse, serve
from quorum.testkit.venue.simulation import Simulation

PRICES = {"BTC": Decimal(50_000), "ETH": Decimal(3_000)}
OTHER_PRICE = Decimal(100)
NEWS_PATH = "/news.rss"
STEP_S = 0.5
HEADLINE_S = 3.0
DELAY_S = 4.0
STORY_S = (25.0, 50.0)
TRUE_SHARE = 0.7
DRIFT_PER_S = 0.000_15
VOLATILITY_PCT = 6.0
LISTED = 20
"""Number of headlines in the feed."""


class _Story(NamedTuple):
    tone: int
    drift: float
    moves_at_s: float
    ends_at_s: float


class DemoMarket:
    """A demo market whose prices and headlines are generated from a seed, and advance at each `step`."""

    def __init__(self, prices: Mapping[str, Decimal], seed: int = 0, clock: Callable[[], int] = time.time_ns) -> None:
        """`prices` has the first price of each symbol."""
        self.venue = Simulation(
            "binance",
            prices,
            {},
            {},
            fee_bps=Decimal(2),
            fee_in="quote",
            volatility_pct=VOLATILITY_PCT,
            seed=seed,
            clock=clock,
        )
        self.venue.invent_past()
        self._rng = np.random.default_rng(seed)
        self._items = deque[str](maxlen=LISTED)
        self._played_s = self._headline_at_s = 0.0
        self._stories = {symbol: self._story(tone, is_true=True) for symbol, tone in zip(prices, cycle((1, -1)))}
        self.step()

    def _story(self, tone: int, *, is_true: bool) -> _Story:
        drift = DRIFT_PER_S * (tone if is_true else -tone)
        return _Story(tone, drift, self._played_s + DELAY_S, self._played_s + self._rng.uniform(*STORY_S))

    def step(self) -> None:
        """Advance the demo market's prices and headlines by `STEP_S` seconds."""
        with self.venue.engine.lock:
            for symbol, story in self._stories.items():
                if self._played_s >= story.ends_at_s:
                    tone = int(self._rng.choice([each for each in (-1, 0, 1) if each != story.tone]))
                    self._stories[symbol] = self._story(tone, is_true=self._rng.random() < TRUE_SHARE)
                elif self._played_s >= story.moves_at_s:
                    self.venue.drifts[symbol] = story.drift
            if self._played_s >= self._headline_at_s:
                self._headline_at_s += HEADLINE_S
                self._items.extendleft(map(self._item, self._stories))
            self._played_s += STEP_S
            self.venue.step(STEP_S)

    def _item(self, symbol: str) -> str:
        base = self.venue.markets[symbol].base
        now = self.venue.engine.now()
        title = escape(headline(self._rng, base, self._stories[symbol].tone).text)
        date = formatdate(now / NS_PER_S)
        guid = f'<guid isPermaLink="false">{base}-{now}</guid>'
        return f"<item><title>{title}</title>{guid}<pubDate>{date}</pubDate></item>"

    def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Answer an HTTP request with the RSS feed of headlines at `NEWS_PATH`, or else as the simulated exchange."""
        if request.path != NEWS_PATH:
            return self.venue.answer(request)
        with self.venue.engine.lock:
            channel = f"<channel><title>synthetic-wire</title>{''.join(self._items)}</channel>"
        return HttpResponse(200, f'<rss version="2.0">{channel}</rss>'.encode())

    def feeds_at(self, url: str, book: Book, instruments: Sequence[Instrument]) -> dict[str, Kind]:
        """Return the feeds of a book's instruments and their headlines, if this stage is served at `url`."""
        keys: dict[str, tuple[str, ...]] = {each.base: (asset_name(each.base),) for each in self.venue.markets.values()}
        prices = cast("Kind", exchange_feed(book, "binance", instruments, url))
        return {TEST_VENUE: prices, f"{TEST_VENUE}-news": RssFeed(url=url + NEWS_PATH, keys=keys, poll_s=1.0)}


@contextmanager
def playing_market(
    book: Book, instruments: Sequence[Instrument], last_prices: Mapping[str, float], seed: int = 0
) -> Iterator[dict[str, Kind]]:
    """Play a market on a free local port, in threads, until the block ends. Yield the feeds that follow it.

    It continues from `last_prices`, by instrument. Raises FeedError for an instrument that is no spot pair.
    """
    prices = {}
    for instrument in instruments:
        symbol = instrument.id.partition("@")[0]
        if instrument.kind != "spot" or not re.fullmatch(r"[A-Z0-9]+/[A-Z0-9]+", symbol):
            raise FeedError(f"{instrument.id}: the test venue plays only spot pairs, such as BTC/USDT@{TEST_VENUE}")
        first = last_prices.get(instrument.id) or PRICES.get(symbol.partition("/")[0], OTHER_PRICE)
        prices[symbol] = Decimal(str(first))
    stage = DemoMarket(prices, seed)
    is_over = Event()

    def play() -> None:
        while not is_over.wait(STEP_S):
            stage.step()

    with serve(stage.answer) as url:
        Thread(target=play, name="show", daemon=True).start()
        try:
            yield stage.feeds_at(url, book, instruments)
        finally:
            is_over.set()


def continued_market(
    books: Sequence[Book], ids: set[str], past: EventLog | None
) -> AbstractContextManager[dict[str, Kind]]:
    """Restart the demo market for these instruments, from their last prices in the log, if there is one."""
    instruments = list({each.id: each for book in books for each in book.instruments if each.id in ids}.values())
    bars = list(past.newest_in_streams([(BarClosed, id) for id in ids])) if past else []
    prices = {bar.key: bar.close for bar in reversed(bars) if isinstance(bar, BarClosed)}
    return playing_market(min(books, key=lambda book: book.features.bar_s), instruments, prices)
