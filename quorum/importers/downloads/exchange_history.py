"""Fetches complete candles and trades of an exchange's past through ccxt.

ccxt's throttle keeps requests within the exchange's limits. Network errors and rate limits are retried with exponential
backoff; any other refusal raises VenueError.
"""

import asyncio
import random
import time
from collections.abc import AsyncIterator, Callable
from decimal import Decimal
from difflib import get_close_matches
from functools import partial
from logging import getLogger
from typing import Any, Self

import aiohttp
import ccxt.async_support
from tenacity import AsyncRetrying, RetryCallState, retry_if_exception

from quorum.archive.instrument_definition import Facts, read
from quorum.connectors.external_data import printable
from quorum.connectors.feeds.ccxt_exchange import (
    LONGEST_LAG_NS,
    TRAITS,
    Candle,
    asked_wait_s,
    candles_per_page,
    check_responses,
    exchange_like,
    joined_candles,
    mend_candles,
    paged_candles,
    rates_between,
    timeframe_within,
    traits_of,
    venue_time,
    why_no_rates,
)
from quorum.connectors.proxy import proxy_hint, use_proxy
from quorum.schemas.backoff import backoff_s
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS
from quorum.schemas.currencies import currency_of
from quorum.schemas.errors import VenueError

type Trade = dict[str, Any]
"""A ccxt trade: timestamp in ms, id, price, amount, side."""
CALLS = 8
"""Maximum number of concurrent requests. ccxt enforces the exchange's own limits."""
TRIES = 9
UNREACHED_TRIES = 3
"""Tries to reach an exchange that has not answered yet. The machine may be offline."""
NOTED_WAIT_S = 5.0
FIRST_WAIT_S = 1.0
LONGEST_WAIT_S = 60.0
PAGE_ROWS = 1_000
"""Maximum number of trades per page on the exchanges whose `Traits` have a `history`."""
log = getLogger("quorum.backfill")


class ExchangeRefusedError(VenueError):
    """The exchange has refused a request, and another try would not help."""


def connect(name: str) -> Any:  # noqa: ANN401 - ccxt's classes share no useful type
    """Return ccxt's client of an exchange, not yet connected. Raises VenueError if the name is unknown."""
    if name not in ccxt.exchanges:
        suggestion = f"; did you mean {near}?" if (near := exchange_like(name)) else ""
        raise VenueError(f"--source {printable(name)}: not supported by ccxt{suggestion}")
    exchange = getattr(ccxt.async_support, name)()
    use_proxy(exchange)
    check_responses(exchange)
    mend_candles(exchange)
    return exchange


class ExchangeMarket:
    """One market of one exchange. Use it as an async context manager, because it keeps connections open."""

    def __init__(self, exchange: Any, symbol: str) -> None:  # noqa: ANN401 - see `connect`
        """`exchange` comes from `connect`. Sends no request yet."""
        self.name: str = exchange.id
        self.symbol = symbol
        self._exchange = exchange
        self._history = traits_of(exchange).history
        self._calls = asyncio.Semaphore(CALLS)
        self._not_before = 0.0
        """Earliest monotonic time of the next request. One rate limit delays all requests."""

    async def __aenter__(self) -> Self:
        """Load the exchange's markets. Raises VenueError if the symbol is unknown."""
        try:
            self._check_symbol(await self._request(self._exchange.load_markets))
        except BaseException:
            await self._exchange.close()
            raise
        return self

    def _check_symbol(self, markets: dict[str, Any]) -> None:
        if self.symbol not in markets:
            near = get_close_matches(self.symbol, markets, 3)
            suggestion = f"; did you mean {' or '.join(near)}?" if near else ""
            raise VenueError(f"{printable(self.symbol)}: {self.name} has no such market{suggestion}")

    async def __aexit__(self, *_: object) -> None:
        """Close the connections."""
        await self._exchange.close()

    def facts(self) -> Facts:
        """Return the market's kind, currency, lot size, tick size and other terms, as the exchange lists them."""
        market = self._exchange.markets[self.symbol]
        steps = (market["precision"] or {}) if self._exchange.precisionMode == ccxt.TICK_SIZE else {}
        numbers = {
            "lot_size": steps.get("amount"),
            "tick_size": steps.get("price"),
            "multiplier": market["contractSize"],
            "min_notional": ((market["limits"] or {}).get("cost") or {}).get("min"),
        }
        if market["swap"]:
            kind = "perpetual"
        elif market["future"]:
            kind = "future"
        else:
            kind = "crypto"
        return read(
            f"the markets of {self.name}",
            kind=kind,
            exchange=self.name,
            currency=currency_of(self.symbol),
            expiry=f"{market['expiryDatetime'][:19]}Z" if market["future"] and market["expiryDatetime"] else "",
            volume="units",
            **{name: f"{Decimal(str(number)).normalize():f}" for name, number in numbers.items() if number},
        )

    def check(self, kind: str, timeframe: str) -> None:
        """Raise VenueError unless this market's data of `kind` (bars, trades or funding) can be fetched in full."""
        known = self._exchange.timeframes or {}
        if kind == "bars" and not (self._exchange.has["fetchOHLCV"] and timeframe in known):
            offered = f"it has {', '.join(known)}" if known else "it offers none"
            raise VenueError(f"--interval {timeframe}: {self.name} has no such candles; {offered}")
        if kind == "trades" and not self._history:
            raise VenueError(
                f"--source {self.name}: its trades cannot be fetched completely; choose one of"
                f" {', '.join(name for name in TRAITS if TRAITS[name].history)}, or fetch candles with"
                " `quorum data download ohlcv`"
            )
        if kind == "funding" and (problem := why_no_rates(self._exchange, self.symbol)):
            raise VenueError(problem)

    async def funding(self, since: int, until: int) -> list[tuple[int, float | None]]:
        """Return the times and rates of funding in [since, until), in ms."""
        fetch = partial(self._request, self._exchange.fetch_funding_rate_history, self.symbol)
        return await rates_between(traits_of(self._exchange), fetch, since, until)

    @property
    def page(self) -> int:
        """Maximum number of candles per response."""
        return candles_per_page(self._exchange, self.symbol)

    async def candles(self, timeframe: str, opened: int, until: int, step: int) -> list[Candle]:
        """Return the candles of `step` ms that opened in [opened, until), in ms.

        If the exchange aligns this timeframe to a zone other than UTC, they are built from shorter candles.
        """
        part, part_s = timeframe_within(self._exchange, self.symbol, step // 1000)
        if part and timeframe in traits_of(self._exchange).zoned:
            return joined_candles(await self.candles(part, opened, until, part_s * 1000), step)
        fetch = partial(self._request, self._exchange.fetch_ohlcv, self.symbol, timeframe)
        return await paged_candles(fetch, opened, until, step, self.page)

    async def final_until(self, timeframe: str, until_ns: int, interval_ns: int) -> int:
        """Return the time, at most `until_ns`, before which all closed candles are final and can be stored.

        A candle is final if it closed long enough ago, or if the exchange already has a later one.
        """
        if until_ns < time.time_ns() - NS_PER_DAY:
            return until_ns
        now = await venue_time(self._exchange, time.time_ns())
        old_ns = now - LONGEST_LAG_NS
        step = interval_ns // NS_PER_MS
        recent = await self.candles(timeframe, (old_ns // interval_ns - 1) * step, now // NS_PER_MS, step)
        return min(until_ns, max(old_ns, recent[-1][0] * NS_PER_MS + interval_ns if recent else 0))

    async def first_candle(self, timeframe: str, opened: int) -> int | None:
        """Return the opening time in ms of the exchange's first candle at or after `opened`, or None if unknown."""
        try:
            answer = await self._request(self._exchange.fetch_ohlcv, self.symbol, timeframe, opened, 1)
        except VenueError:  # some exchanges reject a time so long ago; a real problem shows in the later requests
            return None
        times = [candle[0] for candle in answer if candle[0] >= opened]
        return min(times) if times else None

    async def first_trade(self) -> int | None:
        """Return the time of the exchange's oldest trade in ms, or None if it has none."""
        start = {"fromId": 0} if self._history == "by_number" else {"since": "0"}
        answer = await self._request(self._exchange.fetch_trades, self.symbol, None, 1, start)
        return min((trade["timestamp"] for trade in answer), default=None)

    async def trades(self, since: int, until: int) -> AsyncIterator[list[Trade]]:
        """Yield the trades of [since, until), in ms, page by page. Some may occur twice."""
        pages = self._by_number(since) if self._history == "by_number" else self._by_cursor(since)
        async for page in pages:
            yield [trade for trade in page if since <= trade["timestamp"] < until]
            if page[-1]["timestamp"] >= until:
                return

    async def _by_number(self, since: int) -> AsyncIterator[list[Trade]]:
        """Page by number, starting before the first trade since then: the exchange may not name the earliest one."""
        named = await self._request(self._exchange.fetch_trades, self.symbol, since, 1)
        if not named:
            return
        number = int(named[0]["id"])
        back = 1
        while True:
            page = await self._numbered(max(0, number - back))
            if not page or page[0]["timestamp"] < since or number - back <= 0:
                break
            back *= PAGE_ROWS
        while page:
            yield page
            page = await self._numbered(int(page[-1]["id"]) + 1)

    async def _numbered(self, first: int) -> list[Trade]:
        page = await self._request(self._exchange.fetch_trades, self.symbol, None, PAGE_ROWS, {"fromId": first})
        return sorted(page, key=lambda trade: int(trade["id"]))

    async def _by_cursor(self, since: int) -> AsyncIterator[list[Trade]]:
        """Page by cursor. The last moment of each page is requested again, because its trades may continue."""
        cursor = since * NS_PER_MS - 1
        seen = ""
        while True:
            page = await self._request(
                self._exchange.fetch_trades, self.symbol, None, PAGE_ROWS, {"since": str(cursor)}
            )
            if not page or page[-1]["id"] == seen:
                return
            yield page
            seen = page[-1]["id"]
            last = max(int(trade["info"][-1]) for trade in page) - 1  # ccxt appends the cursor to one trade
            if last <= cursor and len(page) >= PAGE_ROWS:
                raise VenueError(
                    f"{self.name}: more trades have the same time than fit in a response; they cannot be fetched"
                )
            cursor = max(cursor, last)

    async def _request(self, call: Callable[..., Any], *arguments: Any) -> Any:  # noqa: ANN401 - ccxt's own types
        """Send a request, with retries where they may help. Raises VenueError."""

        async def attempt() -> object:
            async with self._calls:
                await self._wait()
                return await call(*arguments)

        retrying = AsyncRetrying(
            retry=retry_if_exception(_may_pass),
            stop=self._gives_up,
            before_sleep=lambda state: self._back_off(state.attempt_number),
            reraise=True,
        )
        try:
            return await retrying(attempt)
        except ccxt.BaseError as error:
            tried = retrying.statistics["attempt_number"]
            message = printable(str(error).removeprefix(f"{self.name} "))
            times = f" after {tried} tries" if tried > 1 else ""
            kind = VenueError if _may_pass(error) else ExchangeRefusedError
            hint = "; check your network connection" if _is_unreached(error) else ""
            raise kind(f"{self.name}: {type(error).__name__}{times}: {message}{proxy_hint(error) or hint}") from None

    def _gives_up(self, state: RetryCallState) -> bool:
        error = state.outcome.exception() if state.outcome else None
        is_offline = error is not None and _is_unreached(error) and not self._exchange.markets
        return state.attempt_number >= (UNREACHED_TRIES if is_offline else TRIES)

    async def _wait(self) -> None:
        while (wait_s := self._not_before - time.monotonic()) > 0:  # noqa: ASYNC110 - another failure may extend it
            await asyncio.sleep(wait_s)

    def _back_off(self, tried: int) -> None:
        """Delay all requests: for as long as the exchange asks, or else with exponential backoff and jitter."""
        draw = random.random()  # noqa: S311 - jitter, not cryptography
        wait_s = backoff_s(tried, FIRST_WAIT_S, LONGEST_WAIT_S, asked_s=asked_wait_s(self._exchange), draw=draw)
        if wait_s >= NOTED_WAIT_S and self._not_before <= time.monotonic():
            log.warning("%s has failed a request; try %d of %d follows in %.0f s", self.name, tried + 1, TRIES, wait_s)
        self._not_before = max(self._not_before, time.monotonic() + wait_s)


def _is_unreached(error: BaseException) -> bool:
    return isinstance(error.__cause__, aiohttp.ClientConnectorError | TimeoutError)


def _may_pass(error: BaseException) -> bool:
    """Return whether a failure may be gone at the next try."""
    is_network = isinstance(error, ccxt.BaseError) and isinstance(error.__cause__, aiohttp.ClientError)
    return is_network or isinstance(error, ccxt.OperationFailed)
