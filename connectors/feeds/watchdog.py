"""Watches each stream of a market feed: the quotes, the trades and the bars of every instrument.

Silence alone proves nothing, because a market may be closed or thin. A stream is dead only if it is silent while a
request, or another stream of the instrument, shows something that it should have delivered.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from operator import attrgetter

import ccxt

from quorum.connectors.feeds.ccxt_exchange import asked_wait_s
from quorum.connectors.feeds.protocol import Sink
from quorum.schemas.alerts.catalog import Alert, Problem
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.errors import FeedError
from quorum.schemas.events.market import BarClosed, QuoteTicked

CHECK_S = 1.0
IN_FLIGHT_NS = 5 * NS_PER_S
"""Time that a stream gets to deliver what was seen elsewhere first."""
FIRST_PAUSE_NS = 2 * NS_PER_MIN
LONGEST_PAUSE_NS = 30 * NS_PER_MIN
"""Time between reconnects, which also interrupt the healthy streams. It doubles while they do not help."""
LULL_NS = 5 * NS_PER_MIN
"""Time without a new price after which a market no longer counts as active."""
QUOTE_TOLERANCE = 0.001
"""Share of the price by which a trade may lie outside a quote that is still valid."""
_shown = attrgetter("bid", "ask", "bid_size", "ask_size", "depth")


def has_moved(last: QuoteTicked | None, quote: QuoteTicked) -> bool:
    """Return whether a quote has other prices than the last one."""
    return last is not None and (last.bid, last.ask) != (quote.bid, quote.ask)


class StreamWatch:
    """The health of one stream. Times are in ns."""

    def __init__(self, sink: Sink, key: str, kind: str, stale_s: float) -> None:
        """`kind` is `quotes`, `trades` or `bars`. With a `stale_s` of 0, the stream is never found dead."""
        self._sink = sink
        self._key = key
        self._stale_ns = int(stale_s * NS_PER_S)
        self.name = f"the {kind} of {key}"
        self.heard_at = self._asked_at = sink.now()
        self.missed_at = 0
        """When the stream was first seen to lack something; 0 if it has delivered since."""
        self.is_subscribed = False
        """Whether the venue pushes the stream, so that a reconnect may help."""
        self._failing_since = self._troubled_at = 0

    def heard(self) -> None:
        """Note that the stream has delivered something new."""
        self.heard_at = self._sink.now()
        self.missed_at = 0
        self._failing_since = 0

    def missed(self) -> None:
        """Note that the market has done something that the stream has not delivered."""
        if self.is_subscribed and not self.missed_at and self._sink.now() - self.heard_at >= self._stale_ns // 2 > 0:
            self._sink.refuse(f"{self.name} are silent although the market has moved")
        self.missed_at = self.missed_at or self._sink.now()

    def take_request(self) -> bool:
        """Return whether to poll this stream's data by REST now, and if so note the request.

        A poll is always due while the stream is known to miss data, and at intervals while it is silent.
        """
        now = self._sink.now()
        if is_due := bool(self._stale_ns) and (
            bool(self.missed_at) or now - max(self.heard_at, self._asked_at) >= self._stale_ns // 2
        ):
            self._asked_at = now
        return is_due

    def note_request(self, *, has_failed: bool) -> None:
        """Note the outcome of a request for the stream's data."""
        self._failing_since = (self._failing_since or self._sink.now()) if has_failed else 0

    def check(self) -> bool:
        """Return whether the stream is dead. Alert once when it dies, and once when it has recovered."""
        now = self._sink.now()
        is_failing = 0 < self._failing_since <= now - self._stale_ns // 2
        is_dead = 0 < self._stale_ns <= now - self.heard_at and (is_failing or 0 < self.missed_at <= now - IN_FLIGHT_NS)
        if is_dead:
            if not self._troubled_at:
                alert = Alert(
                    "stream_silent",
                    stream=self.name,
                    silent_s=(now - self.heard_at) // NS_PER_S,
                    reason=Problem("requests_fail" if is_failing else "market_has_moved"),
                    remedy=Problem("reconnects" if self.is_subscribed else "keeps_asking"),
                )
                self._sink.alert(self._key, alert)
            self._troubled_at = now
        elif 0 < self._troubled_at < self.heard_at - self._stale_ns // 2:  # a dead stream may still send a snapshot
            self._troubled_at = 0
            self._sink.alert(self._key, Alert("stream_recovered", stream=self.name))
        return is_dead


class InstrumentWatch:
    """The streams of one instrument, which are checked against each other."""

    def __init__(self, sink: Sink, key: str, stale_s: float) -> None:
        self.began_at = self._quoted_at = sink.now()
        self.quotes, self.trades, self.bars = (
            StreamWatch(sink, key, kind, stale_s) for kind in ("quotes", "trades", "bars")
        )
        self.quote: QuoteTicked | None = None
        """The last quote that differed from the one before it."""
        self.is_quote_outdated = False
        """Whether the market has traded away from that quote."""
        self.traded_at = 0
        """Earliest possible time of the last known trade, in ns."""
        self.moved_at = self.active_since = 0
        """Earliest possible time of the last new price, and of the first one after a lull, in ns."""

    def on_quote(self, quote: QuoteTicked) -> bool:
        """Note a quote, and return whether it differs from the last one."""
        last = self.quote
        last_seen_at = self._quoted_at
        self._quoted_at = quote.observed_at
        if last and _shown(last) == _shown(quote):
            return False
        if has_moved(last, quote):
            self._note_move(last_seen_at)
        self.quote = quote
        self.is_quote_outdated = False
        return True

    def on_trade(self, price: float, at: int) -> None:
        """Note a trade at the time `at`, in ns, and check that the stream of quotes has kept up with it."""
        self._note_move(at)
        self._check_quote(price, at)

    def on_bar(self, bar: BarClosed) -> None:
        """Note a bar. If it has volume, check that the streams of quotes and trades have not missed that trading."""
        opened_at = bar.occurred_at - bar.interval_ns
        if bar.volume:
            self._check_quote(bar.close, opened_at)
            if self.trades.heard_at < opened_at:
                self.trades.missed()

    def _note_move(self, at: int) -> None:
        if at - self.moved_at > LULL_NS:
            self.active_since = at
        self.moved_at = max(self.moved_at, at)

    def _check_quote(self, price: float, traded_from: int) -> None:
        self.traded_at = max(self.traded_at, traded_from)
        quote = self.quote
        slack = price * QUOTE_TOLERANCE
        if traded_from > (quote.observed_at if quote else self.quotes.heard_at):
            self.is_quote_outdated = not (quote and quote.bid - slack <= price <= quote.ask + slack)
            if self.is_quote_outdated:
                self.quotes.missed()


class Watchdog:
    """Monitors the quotes, trades and bars of a feed's instruments for streams that have died silently.

    It outlives the feed's connections, so a stream that stays dead is reported once.
    """

    def __init__(self, kinds: Iterable[str], stale_s: float) -> None:
        """`kinds` are what the feed publishes."""
        self._kinds = [kind for kind in kinds if kind != "funding"]
        self._stale_s = stale_s
        self._instruments: dict[str, InstrumentWatch] = {}
        self._reconnected_at = self._pause_ns = 0

    def watch(self, sink: Sink, key: str) -> InstrumentWatch:
        """Return the monitor of the streams of the instrument `key`. The first call creates it."""
        return self._instruments.setdefault(key, InstrumentWatch(sink, key, self._stale_s))

    async def run(self, sink: Sink) -> None:
        """Check the streams forever. Raises FeedError when the feed should reconnect."""
        streams: list[StreamWatch] = [
            getattr(each, kind) for each in self._instruments.values() for kind in self._kinds
        ]
        await asyncio.sleep(self._stale_s / 4)  # after an outage, requests are answered before the streams begin
        while self._stale_s:
            await asyncio.sleep(CHECK_S)
            dead = [each.name for each in streams if each.check() and each.is_subscribed]
            if dead and (passed_ns := sink.now() - self._reconnected_at) >= self._pause_ns:
                has_helped = passed_ns > self._pause_ns + LONGEST_PAUSE_NS
                self._pause_ns = FIRST_PAUSE_NS if has_helped else min(2 * self._pause_ns, LONGEST_PAUSE_NS)
                self._reconnected_at = sink.now()
                raise FeedError(f"{', '.join(dead)} are silent")


async def try_request(venue: object, sink: Sink, request: Callable[[], Awaitable[None]], *streams: StreamWatch) -> bool:
    """Await a REST request for the data of `streams`, and return whether it succeeded.

    A ccxt error is reported to `sink` and not raised, so that the feed's other streams go on. A rate limit and a
    delisting concern the whole feed, and are raised.
    """
    has_failed = False
    try:
        await request()
    except ccxt.BaseError as error:
        if isinstance(error, ccxt.DDoSProtection | ccxt.RateLimitExceeded | ccxt.BadSymbol) or asked_wait_s(venue):
            raise
        has_failed = True
        sink.refuse(f"a request for {streams[0].name} has failed: {type(error).__name__}", str(error))
    else:
        sink.heartbeat()
    for stream in streams:
        stream.note_request(has_failed=has_failed)
    return not has_failed
