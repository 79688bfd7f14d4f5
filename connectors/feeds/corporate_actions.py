"""Puts the splits and dividends of US stocks among their prices, where a backtest has them.

A feed of stocks publishes through `ActionGate`. The first price of each day waits there until the source has been asked
for its actions, and follows those that precede it. Every price leaves in the shares that the book counts by then.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from math import fsum, isclose, log, prod
from typing import Literal, NamedTuple

from msgspec.structs import replace

from quorum.connectors.feeds.ccxt_exchange import Candle
from quorum.connectors.feeds.protocol import Newest, Since, Sink, SplitFinding, Stream, price_of
from quorum.schemas.alerts.catalog import Alert, GivenFact, Problem
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S, Event, market_id
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.market import BarClosed, QuoteTicked
from quorum.schemas.zones import zone_of

ZONE = "America/New_York"
POLL_NS = 15 * NS_PER_MIN
RETRY_NS = NS_PER_MIN
"""Time in ns between requests for a stock's corporate actions: normally, and after a failure or while the stock's
prices are held back.
"""
TRIES = 3
"""Number of consecutive failed requests after which prices are published without waiting for corporate actions."""
CHECK_S = 5.0
PAUSE_S = 1.0
"""Seconds to pause before and after publishing a corporate action.

Prices and fills travel on other topics, and could otherwise arrive on the wrong side of it.
"""
LATE = timedelta(days=14)
"""How long after its ex-date an action is still looked for."""
USUAL_RATIOS = (1.5, 2.0, 3.0)
NEAR = 0.05
NO_MARKET_MOVE = 3.5
"""Thresholds for suspecting an unannounced split.

An overnight price jump is suspect if its factor is within `NEAR` of one of the `USUAL_RATIOS`, or above
`NO_MARKET_MOVE`.
"""
UNCHECKED_JUMP = 1.2
"""While corporate actions cannot be fetched, any overnight jump by more than this factor is a suspected split."""
DOUBT_ENDS = time(15, 30)
"""New York time at which a suspected split that no source confirms is accepted as a real price move.

It is before the close, so that the book can still trade that day.
"""
_FOLLOWED: tuple[Literal["split", "dividend"], ...] = ("split", "dividend")


class Announced(NamedTuple):
    """A corporate action as its source lists it."""

    symbol: str
    ex_date: date
    kind: str
    """`split`, `dividend`, or the name of something that a book cannot follow."""
    per_share: float = 0.0
    """New shares per old one, or cash per share of the ex-date."""


Fetch = Callable[[Sequence[str], date], Awaitable[list[Announced]]]
"""Requests the actions of some symbols from an ex-date on."""


def local_date(at: int) -> date:
    """Return the day in New York at a time in ns."""
    return datetime.fromtimestamp(at // NS_PER_S, zone_of(ZONE)).date()


def _at(day: date, clock: time = time.min) -> int:
    return int(datetime.combine(day, clock, zone_of(ZONE)).timestamp()) * NS_PER_S


def _next_midnight(at: int) -> int:
    return _at(local_date(at) + timedelta(days=1))


def actions_of(listed: Iterable[Announced], symbol: str, key: str) -> list[CorporateActionTaken]:
    """Return a symbol's splits and dividends in order, each at the midnight that begins its ex-date.

    A repeated row counts once, and different dividends of one day add up, as in an import. Raises ValueError if a
    figure is impossible.
    """
    own = {each for each in listed if each.symbol == symbol}
    events = []
    for day in sorted({each.ex_date for each in own}):
        for kind in _FOLLOWED:
            if values := [float(each.per_share) for each in own if (each.ex_date, each.kind) == (day, kind)]:
                if not all(each > 0 for each in values):
                    raise ValueError(f"the {kind} of {symbol} on {day} is not above 0")
                at = _at(day)
                value = prod(values) if kind == "split" else round(fsum(values), 10)
                name = market_id(key, kind, at // NS_PER_DAY)
                events.append(
                    CorporateActionTaken(id=name, key=key, occurred_at=at, observed_at=at, action=kind, per_share=value)
                )
    return events


def shares_after(actions: Iterable[CorporateActionTaken], at: int) -> float:
    """Return how many shares one share becomes through the splits at or after `at`, in ns; 1 if there are none."""
    return prod(each.per_share for each in actions if each.action == "split" and each.occurred_at >= at)


def _per_share[Price: BarClosed | QuoteTicked](price: Price, shares: float) -> Price:
    """Return a bar or a quote after each share has become so many."""
    if shares == 1:
        return price
    is_bar = isinstance(price, BarClosed)
    levels = {name: getattr(price, name) for name in (("open", "high", "low", "close") if is_bar else ("bid", "ask"))}
    sizes = {name: getattr(price, name) * shares for name in (("volume",) if is_bar else ("bid_size", "ask_size"))}
    if isinstance(price, BarClosed) and price.spreads:
        price = replace(price, spreads=tuple(spread / shares for spread in price.spreads))
    return replace(price, **{name: level / shares for name, level in levels.items()}, **sizes)


def restated(candles: Iterable[Candle], actions: Sequence[CorporateActionTaken], length_s: int) -> list[Candle]:
    """Return candles with prices and volumes adjusted for later splits. `length_s` must be at most a day."""
    shares = ((row, shares_after(actions, row[0] * NS_PER_MS + length_s * NS_PER_S)) for row in candles)
    return [[row[0], *(price / new for price in row[1:5]), row[5] * new] if new != 1 else row for row, new in shares]


@dataclass
class _Stock:
    """What is known and published of one stock. Times are in ns."""

    symbol: str
    key: str
    listed: list[CorporateActionTaken] = field(default_factory=list)
    listed_at: int = 0
    ask_at: int = 0
    """When to ask the source next; 0 while a price waits for that."""
    published: dict[str, CorporateActionTaken] = field(default_factory=dict)
    counted_until: int = 0
    """Time up to which the book had the actions when the feed connected, from the log or in its history."""
    price: float = 0.0
    """The last price in the shares that the book counts; 0 if it is unknown."""
    priced_at: int = 0
    checked_until: int = 0
    """End of the last day whose first price has passed."""
    held: deque[BarClosed | QuoteTicked] = field(default_factory=deque)
    doubted_at: int = 0
    """Since when the first of the held prices has looked like a split."""

    def due(self, before: int) -> list[CorporateActionTaken]:
        """Return the actions to publish before a time. The host drops those that the log has already."""
        before = max(before, self.priced_at, self.counted_until + 1)
        return [each for each in self.listed if each.occurred_at < before and each.id not in self.published]


class ActionGate:
    """Holds back a stock's prices until the splits and dividends that precede them have been published.

    It is kept across the feed's reconnects, so each problem is reported once.
    """

    def __init__(
        self, source: str, keys: Mapping[str, str], *, has_adjusted_bars: bool = False, lists_ahead: bool = False
    ) -> None:
        """`keys` has the event key of each of the `source`'s symbols. Events with other keys pass unchanged.

        With `has_adjusted_bars`, a bar that is fetched after a later split may come in the new shares. A source that
        `lists_ahead`, as a broker does, has a split in its list before the open; Yahoo has it only afterwards.
        """
        self._lists_ahead = lists_ahead
        self._source = source
        self._has_adjusted_bars = has_adjusted_bars
        self._stocks = {key: _Stock(symbol, key) for symbol, key in keys.items()}
        self.streams: list[Stream] = [(CorporateActionTaken, key) for key in self._stocks]
        self._is_down = False
        self._reported: set[tuple[object, ...]] = set()

    def before(self, sink: Sink, since: Since) -> Sink:
        """Put this gate in front of a new connection's `sink`, and return the sink that the feed must publish to.

        `since` has the newest published event of each stream. Prices that were still held back are dropped; such bars
        are not in `since`, so the feed fetches them again.
        """
        self._sink = sink
        self._wanted = asyncio.Event()
        unknown = Newest(0, "")
        for key, stock in self._stocks.items():
            stock.held.clear()
            if not stock.priced_at:
                last = max(since.get((kind, key), unknown) for kind in (BarClosed, QuoteTicked))
                stock.price = last.price
                stock.priced_at = last.occurred_at
                stock.counted_until = since.get((CorporateActionTaken, key), unknown).occurred_at
        return self if self._stocks else sink

    async def run(self, fetch: Fetch, has_caught_up: Callable[[str], bool]) -> None:
        """Fetch and publish corporate actions, and release the prices that wait for them, until canceled.

        `has_caught_up` tells whether the feed has delivered the bars that it missed for an instrument.
        """
        stocks = self._stocks.values()
        while stocks:
            self._wanted.clear()
            if asking := [each for each in stocks if each.ask_at <= self.now()]:
                await self._ask(fetch, asking)
            if any([self._release(each, has_caught_up) for each in stocks]):  # noqa: C419 - each must be released
                await asyncio.sleep(PAUSE_S)
                for stock in stocks:
                    for action in self._release(stock, has_caught_up):
                        self._publish(stock, action)
                await asyncio.sleep(PAUSE_S)
            else:
                with suppress(TimeoutError):
                    async with asyncio.timeout(CHECK_S):
                        await self._wanted.wait()

    # The sink

    def put(self, event: Event) -> None:
        stock = self._stocks.get(event.key)
        if stock is None or not isinstance(event, BarClosed | QuoteTicked):
            self._sink.put(event)
        elif stock.held:
            if type(event) is type(stock.held[-1]) is QuoteTicked:
                stock.held.pop()
            stock.held.append(event)
            self.heartbeat()
        elif event.occurred_at > stock.checked_until:
            stock.held.append(event)
            stock.ask_at = 0
            self._wanted.set()
        else:
            self._pass(stock, self._in_counted_shares(stock, event))

    def now(self) -> int:
        return self._sink.now()

    def heartbeat(self) -> None:
        self._sink.heartbeat()

    def skip(self, why: str) -> None:
        self._sink.skip(why)

    def refuse(self, reason: str, message: str = "") -> None:
        self._sink.refuse(reason, message)

    def alert(self, key: str, alert: Alert) -> None:
        self._sink.alert(key, alert)

    def check_split(self, key: str, at: int) -> SplitFinding | None:
        return self._sink.check_split(key, at)

    # The source's list

    async def _ask(self, fetch: Fetch, stocks: Sequence[_Stock]) -> None:
        """Read the stocks' actions. If the source is down, its last list stands."""
        now = self.now()
        first = local_date(min(each.priced_at or now for each in stocks)) - LATE
        for stock in stocks:
            stock.ask_at = now + RETRY_NS
        for attempt in range(1 if self._is_down else TRIES):
            await asyncio.sleep(attempt * PAUSE_S)
            try:
                listed = await fetch([each.symbol for each in stocks], first)
                actions = [actions_of(listed, each.symbol, each.key) for each in stocks]
            except Exception as error:  # noqa: BLE001 - whatever a client or a malformed reply raises, prices go on
                self.refuse(f"a request for corporate actions has failed: {type(error).__name__}", str(error))
                continue
            for stock, own in zip(stocks, actions, strict=True):
                stock.listed = own
                stock.listed_at = now
                stock.ask_at = stock.ask_at and min(now + POLL_NS, _next_midnight(now))
                self._report_revisions(stock, _at(first))
                self._report_unfollowed(stock, listed)
            self._is_down = False
            return
        self._is_down = True

    def _report_revisions(self, stock: _Stock, listed_from: int) -> None:
        """Report what has changed since it was published. An action whose date has moved is not published again."""
        listed = {each.id: each for each in stock.listed}
        for old in [each for each in stock.published.values() if each.occurred_at >= listed_from]:
            new = listed.get(old.id)
            if new and isclose(new.per_share, old.per_share, rel_tol=1e-3):
                continue
            self._report(
                stock,
                "split_revised" if old.action == "split" else "dividend_revised",
                action=old.action,
                per_share=old.per_share,
                day=str(local_date(old.occurred_at)),
                source=self._source,
                reason=Problem("listed_otherwise", new_per_share=new.per_share) if new else Problem("no_longer_listed"),
            )
            stock.listed = [each for each in stock.listed if new or not _is_moved(old, each)]

    def _report_unfollowed(self, stock: _Stock, listed: Iterable[Announced]) -> None:
        """Warn of what the book cannot follow: when it is announced, and again when it takes effect."""
        today = local_date(self.now())
        for each in listed:
            if each.symbol == stock.symbol and each.kind not in _FOLLOWED:
                if each.ex_date > today:
                    self._report(stock, "unfollowed_action_announced", action=each.kind, day=str(each.ex_date))
                elif each.ex_date >= local_date(stock.priced_at or self.now()) - timedelta(days=1):
                    self._report(stock, "unfollowed_action_due", action=each.kind, day=str(each.ex_date))

    def _report(self, stock: _Stock, code: str, /, **facts: GivenFact) -> None:
        """Raise an alert about a stock, unless one with the same code and facts was raised before."""
        alert = Alert(code, instrument=stock.key, **facts)
        identity = code, *alert.facts.values()
        if identity not in self._reported:
            self._reported.add(identity)
            self.alert(stock.key, alert)

    # Publishing

    def _release(self, stock: _Stock, has_caught_up: Callable[[str], bool]) -> list[CorporateActionTaken]:
        """Publish the held prices that may pass, and return the actions that come next.

        An action waits for no later price: the executor must know of a split before the broker makes it.
        """
        if not stock.ask_at:
            return []
        while stock.held:
            if due := stock.due(stock.held[0].occurred_at):
                return due
            price = self._in_counted_shares(stock, stock.held[0])
            if price.occurred_at > stock.checked_until and not self._may_open_day(stock, price):
                return []
            stock.held.popleft()
            self._pass(stock, replace(price, observed_at=max(price.observed_at, self.now())))
        return stock.due(min(self.now(), stock.ask_at) if has_caught_up(stock.key) else 0)

    def _may_open_day(self, stock: _Stock, first: BarClosed | QuoteTicked) -> bool:
        """Return whether a day's first price may pass. One that looks like a split waits until that is settled."""
        day = local_date(first.occurred_at - 1)
        now = self.now()
        if self._looks_like_split(stock, first):
            move: dict[str, GivenFact] = {"last_price": stock.price, "price": price_of(first), "day": str(day)}
            finding = self.check_split(stock.key, first.occurred_at)
            if finding is None:
                return False

            # Without shares to count, a broker's list is the best evidence there is.
            is_refuted = finding == "no split" or (finding == "no shares" and self._lists_ahead and not self._is_down)
            if not is_refuted:
                self._hold(stock, move)
                return False
            if not stock.doubted_at:
                self._report(stock, "split_ruled_out", **move)

        if stock.doubted_at:
            self._report(stock, "prices_released", day=str(day))
        if stock.listed_at < _at(day) - NS_PER_DAY:
            self._report(stock, "actions_unavailable", source=self._source, day=str(local_date(now)))
        stock.doubted_at = 0
        stock.checked_until = _next_midnight(first.occurred_at - 1)
        return True

    def _looks_like_split(self, stock: _Stock, first: BarClosed | QuoteTicked) -> bool:
        """Return whether a day's first price has jumped as at a split, and it is still worth waiting for one."""
        day = local_date(first.occurred_at - 1)
        price = price_of(first)
        if stock.priced_at > _at(day) or min(price, stock.price) <= 0:
            return False
        jump = max(price / stock.price, stock.price / price)
        now = self.now()
        if self._is_down:
            return jump > UNCHECKED_JUMP and now < (stock.doubted_at or now) + NS_PER_DAY
        is_usual_ratio = any(abs(jump / each - 1) < NEAR for each in USUAL_RATIOS)
        return (jump > NO_MARKET_MOVE or is_usual_ratio) and now < _at(day, DOUBT_ENDS)

    def _hold(self, stock: _Stock, move: dict[str, GivenFact]) -> None:
        """Raise one alert that a stock's prices are held back, and schedule an early retry of the source's list."""
        if not stock.doubted_at:
            if self._is_down:
                reason = Problem("action_source_down", source=self._source)
            else:
                reason = Problem("split_not_listed", source=self._source, until=f"{DOUBT_ENDS:%H:%M}")
            self._report(stock, "prices_held", reason=reason, **move)
            stock.doubted_at = self.now()
        stock.ask_at = min(stock.ask_at, self.now() + RETRY_NS)

    def _in_counted_shares[Price: BarClosed | QuoteTicked](self, stock: _Stock, price: Price) -> Price:
        """Restate a price that a split has overtaken. The last price shows whether its source has adjusted it."""
        shares = shares_after(stock.published.values(), price.occurred_at)
        if self._has_adjusted_bars and price_of(price) > 0:
            made = shares_after((x for x in stock.listed if x.occurred_at < price.observed_at), price.occurred_at)
            shown = price_of(price) / stock.price if stock.price else shares / made
            shares = min(shares / made, shares, key=lambda each: abs(log(each / shown)))
        return _per_share(price, shares)

    def _pass(self, stock: _Stock, price: BarClosed | QuoteTicked) -> None:
        self._sink.put(price)
        if price.occurred_at >= stock.priced_at:
            stock.price = price_of(price)
            stock.priced_at = price.occurred_at

    def _publish(self, stock: _Stock, action: CorporateActionTaken) -> None:
        self._sink.put(replace(action, observed_at=self.now()))
        stock.published[action.id] = action
        if action.occurred_at < stock.priced_at:
            return
        if action.occurred_at <= stock.counted_until:  # the last price may or may not have been restated
            stock.price = 0.0
        elif action.action == "split":
            stock.price /= action.per_share
        else:
            stock.price = max(stock.price - action.per_share, 0.0)


def _is_moved(old: CorporateActionTaken, new: CorporateActionTaken) -> bool:
    is_near = abs(new.occurred_at - old.occurred_at) <= LATE.days * NS_PER_DAY
    return is_near and (new.action, new.per_share) == (old.action, old.per_share)
