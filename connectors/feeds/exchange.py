"""Market data of an exchange through ccxt: trades, quotes with their depth, and closed bars, over WebSocket or REST.

After a disconnect, missed trades and bars are fetched by REST before new ones are published. Missed quotes are lost.
Quotes wait for the missed bars, or the book would build bars of its own from them. A silent stream is checked by REST,
which stands in for it while it is dead.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from difflib import get_close_matches
from functools import partial
from typing import Any, NamedTuple

import ccxt
import msgspec

from quorum.connectors.ccxt_denials import is_denial
from quorum.connectors.feeds.bar_feed import BarPublisher, JoinedBars, last_close
from quorum.connectors.feeds.ccxt_exchange import (
    LONGEST_LAG_NS,
    Traits,
    as_feed_error,
    asked_wait_s,
    candles_between,
    candles_per_page,
    interval_ns_of,
    joined_candles,
    make_venue,
    next_update,
    rates_between,
    tap,
    timeframe_within,
    together,
    traits_of,
    venue_time,
    why_no_rates,
)
from quorum.connectors.feeds.corporate_actions import PAUSE_S, TRIES, ActionGate, actions_of, local_date, restated
from quorum.connectors.feeds.market_events import Fields, bar_of, converted, quote_of, widening_of
from quorum.connectors.feeds.protocol import EVENT_TYPES, Newest, Since, Sink
from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.connectors.feeds.trade_feed import TradeFeed
from quorum.connectors.feeds.watchdog import InstrumentWatch, StreamWatch, Watchdog, has_moved, try_request
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, NS_PER_S, market_id
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import DeniedError, FeedError, UnreachableError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.market import BarClosed, FundingSettled, QuoteTicked, TradeTicked

FUNDING_POLL_S = 30.0
"""Seconds between polls of funding rates: half the default `stale_s`, so a feed of only rates is never stale."""
SAMPLE_CHECKS = 10
"""Number of times in `quote_every_s` that held quotes are looked at."""
HOURS_PER_OPEN_HOUR = 6
LONGEST_CLOSE_NS = 5 * NS_PER_DAY
"""Factor and margin (in ns) by which a request for a stock's history is lengthened to allow for closed markets.

A stock trades for only 32.5 of a week's 168 hours.
"""
FETCHED = "fetched"
"""Marks a ticker that a request has returned."""
Job = Coroutine[Any, Any, None]
_PREPARED: dict[bytes, dict[str, Any]] = {}
"""Markets that `prepare` has loaded, by the feed's settings, until such a feed runs."""


class FetchedPast(NamedTuple):
    """An instrument's historical bars and corporate actions, as fetched from a venue."""

    bars: list[BarClosed]
    """The bars, oldest first, adjusted for the splits in `actions`."""
    actions: list[CorporateActionTaken] | None
    """The corporate actions up to the last bar, or up to a later split.

    None if they are unknown, in which case the venue has adjusted the bars itself.
    """


class CcxtFeed:
    """Feed of one exchange. Event keys are `SYMBOL@EXCHANGE` unless the settings name others."""

    def __init__(self, name: str, settings: ExchangeFeed) -> None:
        """Connects to nothing yet. Raises FeedError if the settings cannot be used."""
        self._name = name
        self._settings = settings
        self._keys = settings.key_by_symbol
        unknown = sorted(settings.keys.keys() - self._keys.keys())
        if unknown:
            raise FeedError(f"feed {name}: `keys` names {unknown[0]}, which is not in `symbols`")
        self._interval_ns = interval_ns_of(settings.interval)
        self._markets: dict[str, Any] | None = None
        self.streams = [(EVENT_TYPES[what], key) for key in self._keys.values() for what in settings.publish]
        stocks = self._keys if settings.has_stocks else {}
        self._gate = ActionGate(settings.exchange, stocks, lists_ahead=settings.exchange == "alpaca")
        self.streams += self._gate.streams
        self._watchdog = Watchdog(settings.publish, settings.stale_s)
        venue = make_venue(settings)
        self._traits = traits_of(venue)
        if "trades" in settings.publish and settings.transport == "rest" and not self._traits.newest:
            raise FeedError(f"feed {name}: {settings.exchange} only streams its trades; remove `transport: rest`")
        is_lacking = settings.interval in self._traits.zoned or settings.interval not in (venue.timeframes or ())
        self._joins = "bars" in settings.publish and bool(venue.timeframes) and is_lacking
        if self._joins and not timeframe_within(venue, settings.symbols[0], self._interval_ns // NS_PER_S)[0]:
            raise FeedError(f"feed {name}: no candles of {settings.exchange} add up to {settings.interval}; use trades")

    async def prepare(
        self, instruments: Sequence[Instrument], bar_s: int, now: int, count: int
    ) -> tuple[dict[str, FetchedPast], list[str]]:
        """Check that the exchange lists the feed's symbols, and fetch the history with which a book warms up.

        Return up to `count` bars of `bar_s` seconds for each instrument that this feed has, and a list of warnings. The
        newest bar is left out if it may still change, or if the running feed will publish it. Raises FeedError for an
        unknown symbol, and UnreachableError if a request fails.
        """
        settings = self._settings
        bar_ns = bar_s * NS_PER_S
        venue = make_venue(settings, _PREPARED.get(msgspec.json.encode(settings)))
        symbols = {key: symbol for symbol, key in self._keys.items()}
        own = {symbols[each.id]: each for each in instruments if each.id in symbols}
        continues = "bars" in settings.publish and self._interval_ns == bar_ns and settings.backfill_s > 2 * bar_s
        until = last_close(now, bar_ns)
        length = (count + continues) * bar_ns
        if settings.has_stocks:
            length = length * HOURS_PER_OPEN_HOUR + LONGEST_CLOSE_NS
        span = max(0, until - length) // NS_PER_MS, (until if continues else now) // NS_PER_MS
        found: dict[str, FetchedPast] = {}
        try:
            markets = await venue.load_markets()
            self._require_symbols(markets)
            _PREPARED[msgspec.json.encode(settings)] = markets
            warnings = [text for symbol, each in own.items() for text in _unfit_filters(venue, symbol, each)]
            if count and own and not timeframe_within(venue, next(iter(own)), bar_s)[0]:
                return {}, [*warnings, f"no candles of {venue.id} add up to {bar_s} s, so the book warms up live"]
            actions = await self._past_actions(venue, [*own] if count else [], span[0] * NS_PER_MS, now)
            if actions is None:
                venue.options["adjustment"] = "split"
                warnings.append(f"{venue.id} does not list its corporate actions now, so the history lacks dividends")
            for symbol, each in own.items() if count else ():
                made = actions.get(symbol, []) if actions else []
                _, part_s = timeframe_within(venue, symbol, bar_s)
                parts = restated(await candles_between(venue, symbol, part_s, *span), made, part_s)
                rows = joined_candles(parts, bar_s * 1000)
                final_at = rows[-1][0] * NS_PER_MS + bar_ns + LONGEST_LAG_NS if rows else 0
                if continues or now < final_at or await venue_time(venue, now) < final_at:
                    rows = rows[:-1]
                if bars := [bar_of(row, each.id, bar_ns, now) for row in rows[-count:]]:
                    warnings += (alert.text for alert in map(widening_of, rows[-count:], bars) if alert)
                    end = max([bars[-1].occurred_at, *(x.occurred_at for x in made if x.action == "split")])
                    found[each.id] = FetchedPast(
                        bars, None if actions is None else [x for x in made if x.occurred_at <= end]
                    )
        except FeedError:
            raise
        except Exception as error:  # noqa: BLE001 - as in `run`
            raise self._unreachable(venue, error) from None
        finally:
            await venue.close()
        return found, warnings

    async def _past_actions(
        self,
        venue: Any,  # noqa: ANN401
        symbols: Sequence[str],
        since: int,
        now: int,
    ) -> dict[str, list[CorporateActionTaken]] | None:
        """Return the splits and dividends of each stock between two times in ns, or None if the requests fail."""
        if not (symbols and self._settings.has_stocks):
            return {}
        for attempt in range(TRIES):
            await asyncio.sleep(attempt * PAUSE_S)
            with suppress(ccxt.BaseError, ArithmeticError, LookupError, TypeError, ValueError):
                past = [
                    x for x in await venue.fetch_actions(symbols, local_date(since)) if x.ex_date <= local_date(now)
                ]
                return {symbol: actions_of(past, symbol, self._keys[symbol]) for symbol in symbols}
        return None

    def _unreachable(self, venue: Any, error: Exception) -> UnreachableError:  # noqa: ANN401
        reason = as_feed_error(f"{self._settings.exchange} cannot be reached", error)
        if not is_denial(error, getattr(venue, "error_status", None)):
            return UnreachableError(str(reason), self._name, asked_wait_s(venue))
        key = f"{self._settings.api_key_env}, and " if self._settings.api_key_env else ""
        return DeniedError(f"{reason}; check {key}that it serves your country", self._name)

    def _require_symbols(self, markets: dict[str, Any]) -> None:
        if not (markets or self._settings.has_stocks):  # of stocks, only those that were asked for are listed
            raise ccxt.OnMaintenance("it lists no markets")
        for symbol, key in self._keys.items():
            if symbol not in markets:
                near = "".join(get_close_matches(symbol.upper(), markets, 1))
                usual = "check the ticker" if self._settings.has_stocks else "write it as ccxt does, such as BTC/USDT"
                advice = f"did you mean {near}?" if near else usual
                raise FeedError(f"{key}: {self._settings.exchange} has no symbol {symbol}; {advice}")

    async def run(self, sink: Sink, since: Since) -> None:
        """Publish events until canceled. Raises FeedError if the connection or a request fails."""
        venue = make_venue(self._settings, _PREPARED.pop(msgspec.json.encode(self._settings), self._markets))
        try:
            await together(self._jobs(venue, await self._load(venue, sink), self._gate.before(sink, since), since))
        except Exception as error:  # noqa: BLE001 - ccxt raises arbitrary exceptions if it cannot parse a response
            if isinstance(error, ccxt.BadSymbol):  # delisted: the next run leaves it out
                self._markets = None
            raise as_feed_error(self._name, error, asked_wait_s(venue)) from None
        finally:
            await venue.close()

    async def _load(self, venue: Any, sink: Sink) -> dict[str, str]:  # noqa: ANN401
        """Return the key of each symbol that the venue has, and report the others. Raises FeedError if it has none."""
        await venue.load_markets()
        sink.heartbeat()
        missing = [symbol for symbol in self._keys if symbol not in venue.markets]
        self._markets = None if missing else venue.markets  # during maintenance, a list may be incomplete
        if len(missing) == len(self._keys):
            raise FeedError(f"{self._settings.exchange} has no symbol {missing[0]}")
        for symbol in missing:
            sink.refuse(f"{self._keys[symbol]}: {self._settings.exchange} has no symbol {symbol}")
        return {symbol: key for symbol, key in self._keys.items() if symbol not in missing}

    def _jobs(self, venue: Any, keys: dict[str, str], sink: Sink, since: Since) -> Iterator[Job]:  # noqa: ANN401
        settings = self._settings
        watches = {key: self._watchdog.watch(sink, key) for key in keys.values()}
        quotes = Quotes(keys, sink, watches, self._traits, settings.quote_every_s, settings.depth)
        backfill_ns = int(settings.backfill_s * NS_PER_S)
        polls = settings.transport == "rest"
        tap(venue, sink, quotes.process)
        for symbol, key in keys.items():
            last_bar = since.get((BarClosed, key))
            if "trades" in settings.publish:
                trade_feed = TradeFeed(venue, symbol, key, sink, watches[key], traits_of(venue, symbol))
                trade_feed.resume(since.get((TradeTicked, key)), backfill_ns)
                yield from [] if polls else [trade_feed.watch()]
                yield self._poll(trade_feed.fetch)
            if "bars" in settings.publish:
                kind = JoinedBars if self._joins else BarPublisher
                per_page = candles_per_page(venue, symbol)
                bars = quotes.bars[key] = kind(venue, symbol, key, sink, watches[key], settings.interval, per_page)
                if last_bar is None and "quotes" in settings.publish:  # a bar must precede the first quote
                    last_bar = Newest(last_close(sink.now(), self._interval_ns) - self._interval_ns, "")
                bars.resume(last_bar, backfill_ns)
                yield self._bar_job(venue, bars)
            if "funding" in settings.publish:
                newest = since.get((FundingSettled, key), last_bar)
                after_ns = max(newest.occurred_at if newest else 0, sink.now() - backfill_ns)
                yield _poll_funding(venue, symbol, key, sink, after_ns, is_alone=len(settings.publish) == 1)
        if "quotes" in settings.publish:
            yield from [] if polls else quotes.watch(venue)
            yield self._poll(partial(quotes.fetch, venue))
            if settings.quote_every_s:
                yield quotes.sample()
        if settings.has_stocks:
            yield self._gate.run(
                venue.fetch_actions, lambda key: key not in quotes.bars or quotes.bars[key].has_caught_up
            )
        yield self._watchdog.run(sink)

    def _bar_job(self, venue: Any, bars: BarPublisher) -> Job:  # noqa: ANN401
        settings = self._settings
        is_alone = {"trades", "quotes"}.isdisjoint(settings.publish)  # then only bars show that the venue is alive
        has_stream = venue.has.get("watchOHLCV") and not (
            self._joins or settings.interval in self._traits.zoned_streams
        )
        follow = bars.watch if has_stream and settings.transport == "websocket" else bars.poll
        return follow(settings.stale_s / 2 if is_alone else 0.0)

    async def _poll(self, fetch: Callable[[], Awaitable[None]]) -> None:
        while True:
            await fetch()
            await asyncio.sleep(self._settings.poll_s)


def _unfit_filters(venue: Any, symbol: str, instrument: Instrument) -> Iterator[str]:  # noqa: ANN401
    """Yield a warning for a lot or tick size that is no multiple of the venue's."""
    steps = venue.markets[symbol].get("precision") or {} if venue.precisionMode == ccxt.TICK_SIZE else {}
    for name, ours, theirs in (
        ("lot_size", instrument.lot_size, steps.get("amount")),
        ("tick_size", instrument.tick_size, steps.get("price")),
    ):
        if theirs and ours and ours % (step := Decimal(str(theirs))):
            yield f"{instrument.id}: {venue.id} would not accept {name} {ours:f}; set it to a multiple of {step:f}"


async def _poll_funding(venue: Any, symbol: str, key: str, sink: Sink, after_ns: int, *, is_alone: bool) -> None:  # noqa: ANN401
    """Publish each rate after `after_ns` once the venue lists it. Raises FeedError if the market has no rates.

    A poll is a sign of life only if the feed has nothing else (`is_alone`), or it would hide a dead price stream.
    """
    if problem := why_no_rates(venue, symbol):
        raise FeedError(problem)
    fetch = partial(venue.fetch_funding_rate_history, symbol)
    traits = traits_of(venue)
    while True:
        for at, rate in await rates_between(traits, fetch, after_ns // NS_PER_MS + 1, sink.now() // NS_PER_MS):
            after_ns = at * NS_PER_MS
            if rate is None:
                sink.refuse(f"{key}: a funding rate cannot be read")
            else:
                id = market_id(key, "funding", after_ns)
                sink.put(FundingSettled(id=id, key=key, occurred_at=after_ns, observed_at=sink.now(), rate=float(rate)))
        if is_alone:
            sink.heartbeat()
        await asyncio.sleep(FUNDING_POLL_S)


class Quotes:
    """Best bids and offers of all symbols. If a venue does not number its quotes, only changed ones are published.

    With `every_s`, each symbol's newest quote is published at that interval instead, changed or not, until the
    market trades away from it. Depth comes from ccxt's order book. Where ccxt finds a gap in its changes, it raises,
    and the feed starts again from a snapshot.
    """

    def __init__(
        self,
        keys: dict[str, str],
        sink: Sink,
        watches: dict[str, InstrumentWatch],
        traits: Traits,
        every_s: float = 0.0,
        depth: int = 1,
    ) -> None:
        self._keys = keys
        self._sink = sink
        self._traits = traits
        self._every_s = every_s
        self._depth = depth
        self._watches = watches
        self._follows_trades = False
        """Whether the stream is a ticker, which some venues send only after a trade."""
        self.bars: dict[str, BarPublisher] = {}
        """The bars that a key's quotes wait for."""
        self._held: dict[str, Fields] = {}
        self._due_at: dict[str, int] = {}
        self._unnumbered = 0
        """Last number assigned to a quote without its own: the current time, made unique."""

    def process(self, ticker: Fields) -> None:
        """Publish a quote given as a ccxt ticker."""
        key = self._keys.get(ticker.get("symbol") or "")
        if key is None:
            return
        watch = self._watches[key]
        is_frozen = watch.is_quote_outdated and watch.quote and watch.quote.bid == ticker.get("bid")
        if not (is_frozen or (FETCHED in ticker and watch.quotes.is_subscribed)):
            watch.quotes.heard()
        self._offer(key, ticker)

    def _offer(self, key: str, ticker: Fields) -> None:
        """Publish a quote, or hold it until it is due."""
        now = self._sink.now()
        if now < self._due_at.get(key, 0) or (key in self.bars and self.bars[key].holds_quote()):
            self._held[key] = ticker
            return
        self._held.pop(key, None)
        if self._every_s:
            self._due_at[key] = now + int(self._every_s * NS_PER_S)
        self._unnumbered = max(now, self._unnumbered + 1)
        convert = partial(quote_of, ticker, key, now, self._traits, self._unnumbered)
        if event := converted(self._sink, f"{key}: a quote", ticker.get("info"), convert):
            self._publish(event, is_fetched=FETCHED in ticker)

    def _publish(self, quote: QuoteTicked, *, is_fetched: bool) -> None:
        watch = self._watches[quote.key]
        stream = watch.quotes
        last = watch.quote
        stands_in = is_fetched and stream.is_subscribed
        is_changed = watch.on_quote(quote)
        if stands_in and has_moved(last, quote) and (not self._follows_trades or watch.traded_at > stream.heard_at):
            stream.missed()
        repeats = self._every_s or (self._traits.quote_number and self._depth == 1)
        may_be_closed = stands_in and not stream.missed_at
        if is_changed or (repeats and not (watch.is_quote_outdated or may_be_closed)):
            self._sink.put(quote)
        else:
            self._sink.skip("unchanged")

    async def sample(self) -> None:
        """Publish each symbol's newest quote once `every_s` has passed since the last published one.

        Runs forever. Without this, the last quote before a lull would be lost.
        """
        while True:
            await asyncio.sleep(self._every_s / SAMPLE_CHECKS)
            for key, ticker in list(self._held.items()):
                self._offer(key, ticker)

    def _needs_book(self, venue: Any) -> bool:  # noqa: ANN401
        """Return whether to sample the order book: many tickers lack the sizes, without which no paper order fills."""
        if self._depth > 1 or self._traits.needs_book:
            return True
        return bool(self._every_s) and not self._traits.ticker_sizes and venue.has.get("fetchOrderBook") is not False

    def watch(self, venue: Any) -> list[Job]:  # noqa: ANN401
        """Subscribe through whichever channel the venue has, or raise FeedError. `tap` publishes the quotes."""
        symbols = list(self._keys)
        for watch in self._watches.values():
            watch.quotes.is_subscribed = True
        by_ticker = self._depth == 1 and not (self._needs_book(venue) and venue.has.get("watchOrderBook"))
        if by_ticker and venue.has.get("watchBidsAsks"):
            return [_watch_bids_and_asks(venue, symbols)]
        if by_ticker and venue.has.get("watchTicker"):
            self._follows_trades = True
            return [self._watch_ticker(venue, symbol) for symbol in symbols]
        if venue.has.get("watchOrderBook"):
            return [self._watch_book(venue, symbol) for symbol in symbols]
        raise FeedError(f"ccxt has no WebSocket quotes for {venue.id}; set `transport: rest`")

    async def _watch_ticker(self, venue: Any, symbol: str) -> None:  # noqa: ANN401
        while True:
            ticker = await next_update(venue.watch_ticker(symbol))
            if ticker["symbol"] != symbol:  # Coinbase has one book for USD and USDC, and names it by USD
                self.process(ticker | {"symbol": symbol})

    async def _watch_book(self, venue: Any, symbol: str) -> None:  # noqa: ANN401
        while True:
            self.process(self._top_of(symbol, await next_update(venue.watch_order_book(symbol))))

    async def fetch(self, venue: Any) -> None:  # noqa: ANN401
        """Request the quotes that no stream delivers."""
        streams = {symbol: self._watches[key].quotes for symbol, key in self._keys.items()}
        due = [symbol for symbol, each in streams.items() if not each.is_subscribed or each.take_request()]
        at_once = due and self._polls_ticker(venue) and venue.has.get("fetchBidsAsks")
        for symbols in [due] if at_once else [[symbol] for symbol in due]:
            asked = {symbol: streams[symbol] for symbol in symbols}
            await try_request(venue, self._sink, partial(self._request, venue, asked), *asked.values())

    def _polls_ticker(self, venue: Any) -> bool:  # noqa: ANN401
        return not (self._needs_book(venue) or self._traits.polls_book)

    async def _request(self, venue: Any, streams: dict[str, StreamWatch]) -> None:  # noqa: ANN401
        asked_at = self._sink.now()
        first = next(iter(streams))
        if self._polls_ticker(venue) and venue.has.get("fetchBidsAsks"):
            tickers = await venue.fetch_bids_asks(list(streams))
        elif self._polls_ticker(venue) and venue.has.get("fetchTicker"):
            tickers = {first: await venue.fetch_ticker(first)}
        else:
            tickers = {first: self._top_of(first, await venue.fetch_order_book(first))}
        for symbol, stream in streams.items():
            is_overtaken = stream.is_subscribed and stream.heard_at > asked_at
            if symbol in tickers and not is_overtaken:
                self.process(tickers[symbol] | {FETCHED: True})

    def _top_of(self, symbol: str, book: Fields) -> Fields:
        """Return an order book as a ticker, which is empty if one side is."""
        if not (book["bids"] and book["asks"]):
            return {}
        bid, bid_size = book["bids"][0][:2]
        ask, ask_size = book["asks"][0][:2]
        if self._depth > 1 and bid > ask:  # a level whose removal was lost would stay forever
            raise FeedError(f"the order book of {symbol} is crossed")
        top = {"symbol": symbol, "bid": bid, "bidVolume": bid_size, "ask": ask, "askVolume": ask_size}
        # Copies, because ccxt changes its levels in place while a quote is held.
        levels = {side: [level[:2] for level in book[side][: self._depth]] for side in ("bids", "asks")}
        return top | levels | {"timestamp": book.get("timestamp")}


async def _watch_bids_and_asks(venue: Any, symbols: list[str]) -> None:  # noqa: ANN401
    while True:
        await next_update(venue.watch_bids_asks(symbols))
