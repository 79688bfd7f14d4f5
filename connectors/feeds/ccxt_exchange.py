"""A ccxt exchange with what ccxt lacks: custom addresses, access to every message, and clear errors.

ccxt wakes a waiting consumer once for several quotes that arrive together, and stops reading a connection after a
message that it cannot parse. Here every quote is passed on, and such a message is reported and skipped.
"""

import asyncio
import re
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from difflib import get_close_matches
from functools import partial
from itertools import pairwise
from operator import itemgetter
from pkgutil import resolve_name
from typing import Any, Literal

import ccxt.async_support
import ccxt.pro
import msgspec
from msgspec import Struct

from quorum.connectors.feeds.protocol import Sink
from quorum.connectors.feeds.settings import ExchangeFeed
from quorum.connectors.keys import ALPACA_KEYS, bound_to, origin_of, require_bound, secret_in
from quorum.connectors.proxy import proxy_hint, use_proxy
from quorum.connectors.retry_after import retry_delay_s
from quorum.runtime.environment import VARIABLES
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.errors import FeedError

TRADE_BUFFER_SIZE = 10_000
"""Number of trades that ccxt buffers while a gap is repaired."""
RATES_PER_PAGE = 100
"""Funding rates per request; OKX returns no more."""
RATES_SPAN_MS = (RATES_PER_PAGE - 1) * 3_600_000
"""Time span of one request for funding rates, in ms. It fits on one page even if funding is hourly."""
CANDLES_PER_PAGE = 300
"""Candles per request if ccxt does not know the exchange's limit."""
LONGEST_LAG_NS = 20 * NS_PER_MIN
"""Age in ns from which the newest candle counts as final without a recheck. Delayed data is 15 minutes late."""
MAX_REASON_CHARS = 300
FIRST_ERROR_STATUS = 400
Ticker = dict[str, Any]
Candle = list[Any]
"""Opening time in ms, open, high, low, close, volume."""
Fetch = Callable[[int, int], Awaitable[Any]]
"""Requests one page, given its start in ms and its number of rows."""


class Traits(Struct, frozen=True):
    """Properties of a venue that ccxt does not expose."""

    consecutive: bool = False
    """Whether the ids of a symbol's trades are consecutive, so that a gap in them means lost trades."""
    by_number: str = ""
    """ccxt's method that returns trades from an id on; it requires an API key."""
    recent: str = ""
    """ccxt's method that returns the newest trades, if its usual one returns aggregated trades."""
    page: int = 1000
    """Maximum number of trades per response."""
    newest: int = 1000
    """Maximum number of trades in a request for the newest ones; 0 if the venue lists no past trades."""
    newest_first: bool = False
    """Whether a request for a time span returns its newest trades and needs the span's end."""
    quote_number: str = ""
    """Field of the venue's message with the quote's number."""
    quote_ms: str = ""
    """Field with the time of the order book's change in ms; ccxt reads the time of sending."""
    history: Literal["", "by_number", "by_cursor"] = ""
    """How past trades can be paged without losing any: by the consecutive numbers of aggregate trades, or by a time in
    ns that each response gives for the next request."""
    polls_book: bool = False
    """Whether REST quotes must come from the order book, because no other public endpoint gives their sizes."""
    needs_book: bool = False
    """Whether all quotes must come from the order book, because the venue's tickers have other prices."""
    trade_type: str = ""
    """Field of a streamed trade that tells whether it was made in the order book."""
    ticker_sizes: bool = False
    """Whether its tickers are known to have the sizes of bid and ask."""
    rates_end: str = ""
    """Name of the end-time parameter, for venues that return a period's newest funding rates first; else empty."""
    zoned: tuple[str, ...] = ()
    """Timeframes whose candles are not aligned to UTC at this venue, and so are built from shorter candles."""
    zoned_streams: tuple[str, ...] = ("6h", "12h", "1d")
    """Timeframes whose WebSocket candles may not be aligned to UTC. At OKX, ccxt asks for UTC only over REST."""
    contracts: int | str = ""
    """Index or name of the raw candle field with the volume in contracts, the unit of orders and trades.

    It is set only for venues where ccxt would read the volume in coins.
    """
    limit_hides_past: bool = False
    """Whether a request with a limit returns a contract's newest candles, whatever its start."""
    gapless: bool = False
    """Whether the venue never closes and lists candles without trades too, so that a missing candle is an error."""
    candle_pause_s: float = 3.0
    """Longest pause between two updates of a busy market's candle. After a longer one, some may have been lost."""


_TESTED: dict[str, Any] = {"ticker_sizes": True, "zoned_streams": ()}
_BINANCE: dict[str, Any] = _TESTED | {
    "consecutive": True,
    "quote_number": "u",
    "quote_ms": "T",
    "history": "by_number",
    "gapless": True,
}
_SPOT = Traits(**_BINANCE, by_number="publicGetHistoricalTrades", recent="publicGetTrades")
_OKX = Traits(page=500, newest=500, rates_end="after", contracts=5, gapless=True)
TRAITS: dict[str, Traits] = {
    "binance": _SPOT,
    "binanceus": _SPOT,
    "binanceusdm": Traits(
        **_BINANCE, by_number="fapiPublicGetHistoricalTrades", recent="fapiPublicGetTrades", page=500, trade_type="X"
    ),
    "binancecoinm": Traits(**_TESTED, history="by_number", trade_type="X", gapless=True),
    "coinbase": Traits(**_TESTED, consecutive=True, newest_first=True, polls_book=True),
    "kraken": Traits(**_TESTED, consecutive=True, history="by_cursor"),
    "bybit": Traits(rates_end="endTime", gapless=True),
    "hyperliquid": Traits(newest=0, needs_book=True),  # ccxt gives an account's fills, and the prices of a large order
    "ib": Traits(candle_pause_s=10.0),
    "htx": Traits(zoned=("1d",), contracts="vol", limit_hides_past=True),
    "blofin": Traits(contracts=5),
    **dict.fromkeys(("okx", "myokx", "okxus"), _OKX),
}


def traits_of(venue: Any, symbol: str = "") -> Traits:  # noqa: ANN401
    """Return the traits of a venue, or of one market: `binance` serves three APIs, which share names like BTCUSDT."""
    if symbol and venue.id == "binance" and (market := venue.markets[symbol]).get("contract"):
        return TRAITS["binanceusdm" if market["linear"] else "binancecoinm"]
    return TRAITS.get(venue.id, Traits())


def exchange_like(name: str) -> str:
    """Return the id of the exchange of which `name` may be a misspelling, or an empty string if there is none."""
    return "".join(get_close_matches(name.lower(), ccxt.exchanges, n=1, cutoff=0.8))  # `krakn` is one, `cme` is not


def make_venue(
    settings: ExchangeFeed, markets: Mapping[str, Any] | None = None, environment: Mapping[str, str] = VARIABLES
) -> Any:  # noqa: ANN401 - ccxt's classes share no useful type
    """Return the ccxt exchange, not yet connected.

    Raises FeedError if the settings do not fit the exchange, and SecretError if a key is missing or bound elsewhere.
    """
    if settings.exchange == "yahoo":
        return resolve_name(f"{__package__}.yahoo:YahooStocks")(settings)
    if settings.exchange not in ccxt.exchanges:
        raise FeedError(f"exchange {settings.exchange}: not supported by ccxt; see `ccxt.exchanges`")
    needs_websocket = settings.transport == "websocket"
    if needs_websocket and settings.exchange not in ccxt.pro.exchanges:
        raise FeedError(f"exchange {settings.exchange}: ccxt has no WebSocket for it; set `transport: rest`")
    options = {"tradesLimit": TRADE_BUFFER_SIZE, **settings.options}
    config: dict[str, Any] = {"newUpdates": True, "options": options}
    module = ccxt.pro if settings.exchange in ccxt.pro.exchanges else ccxt.async_support
    if settings.has_stocks:
        if needs_websocket or settings.depth > 1 or not {"bars", "quotes"}.issuperset(settings.publish):
            raise FeedError("exchange alpaca: stocks need `transport: rest`, and have only bars and the best quotes")
        venue = resolve_name(f"{__package__}.alpaca:AlpacaStocks")(config, settings.symbols)
    elif settings.exchange == "alpaca" and not (settings.api_key_env and settings.secret_env):
        raise FeedError(
            "exchange alpaca: set `options: {stocks: iex}` for stocks, or `api_key_env` and `secret_env` for coins"
        )
    else:
        venue = getattr(module, settings.exchange)(config)
    if settings.sandbox:
        try:
            venue.set_sandbox_mode(True)
        except ccxt.NotSupported:
            raise FeedError(f"exchange {settings.exchange}: has no test network; remove `sandbox`") from None
    _direct(venue, settings, environment)
    use_proxy(venue)
    check_responses(venue)
    mend_candles(venue)
    if markets is not None:
        venue.set_markets(markets)
    return venue


def _direct(venue: Any, settings: ExchangeFeed, environment: Mapping[str, str]) -> None:  # noqa: ANN401
    """Set the exchange's addresses, and the keys that may be sent there."""
    original = list(_addresses(venue, venue.urls["api"]))
    urls = {venue.implode_hostname(start): new for start, new in settings.urls.items()}
    if unused := [start for start in urls if not any(address.startswith(start) for address in original)]:
        hosts = ", ".join(sorted({"/".join(address.split("/")[:3]) for address in original}))
        raise FeedError(
            f"exchange {settings.exchange}: `urls` names {unused[0]}, which it does not use; it uses {hosts}"
        )
    venue.urls["api"] = _replace_urls(venue, venue.urls["api"], urls)
    replacements = sorted({*_addresses(venue, [venue.urls["api"], settings.options])}.difference(original))
    variables = settings.api_key_env, settings.secret_env
    if settings.has_stocks and not (any(variables) or replacements) and all(map(environment.get, ALPACA_KEYS)):
        variables = ALPACA_KEYS
    for name, variable in zip(("apiKey", "secret"), variables, strict=True):
        if variable:
            _require_bound_key(original, replacements, variable, environment)
            setattr(venue, name, secret_in(variable, environment))


def _require_bound_key(
    original: Sequence[str], replacements: Iterable[str], variable: str, environment: Mapping[str, str]
) -> None:
    """Raise SecretError unless the key is bound to one of the exchange's `original` addresses and to each of the
    `replacements` that the file puts in their place.
    """
    hosts = [origin_of(address) for address in original]
    if not any(variable in bound_to(host, environment) for host in hosts):
        require_bound(hosts[0], variable, environment)
    for address in replacements:
        require_bound(origin_of(address), variable, environment)


def _addresses(venue: Any, settings: object) -> Iterator[str]:  # noqa: ANN401
    """Yield the addresses in ccxt's settings."""
    if isinstance(settings, str) and "//" in settings:
        yield venue.implode_hostname(settings)
    elif isinstance(settings, (dict, list, tuple)):
        for each in settings.values() if isinstance(settings, dict) else settings:
            yield from _addresses(venue, each)


def check_responses(venue: Any) -> None:  # noqa: ANN401
    """Make ccxt reject successful responses that are not JSON, and remember a refusal's status and its wait.

    For some venues ccxt treats the former as empty. It keeps only the headers of the last response, which may belong
    to a concurrent request that succeeded.
    """
    on_response = venue.on_rest_response
    venue.retry_at = 0.0

    def checked(status: int, reason: str, url: str, method: str, headers: dict[str, str], *rest: Any) -> str:  # noqa: ANN401
        if status >= FIRST_ERROR_STATUS:
            venue.error_status = status
            venue.retry_at = max(venue.retry_at, time.monotonic() + retry_delay_s(headers, time.time_ns()))
        body: str = on_response(status, reason, url, method, headers, *rest)
        if status < FIRST_ERROR_STATUS:
            try:
                msgspec.json.decode(body, type=msgspec.Raw)
            except msgspec.DecodeError:
                raise ccxt.BadResponse("the response is not JSON") from None
        return body

    venue.on_rest_response = checked


def mend_candles(venue: Any) -> None:  # noqa: ANN401
    """Patch a ccxt exchange so that a derivative's candles begin at the requested time and count volume in contracts.

    Only the exchanges whose `Traits` call for it are changed.
    """
    parse = venue.parse_ohlcv
    fetch = venue.fetch_ohlcv
    traits = traits_of(venue)

    def parsed(row: object, market: dict[str, Any] | None = None) -> Candle:
        candle: Candle = parse(row, market)
        return [*candle[:5], venue.safe_number(row, traits.contracts)] if market and market["contract"] else candle

    def fetched(symbol: str, timeframe: str, since: int, limit: int) -> object:
        return fetch(symbol, timeframe, since, None if venue.markets[symbol]["contract"] else limit)

    if traits.contracts:
        venue.parse_ohlcv = parsed
    if traits.limit_hides_past:
        venue.fetch_ohlcv = fetched


def _replace_urls(venue: Any, addresses: object, urls: Mapping[str, str]) -> object:  # noqa: ANN401
    """Replace the beginnings of the exchange's addresses as configured in `urls`."""
    if isinstance(addresses, dict):
        return {name: _replace_urls(venue, address, urls) for name, address in addresses.items()}
    if isinstance(addresses, str):
        address: str = venue.implode_hostname(addresses)  # ccxt writes https://api.{hostname}
        for start, replacement in urls.items():
            if address.startswith(start):
                return replacement + address.removeprefix(start)
    return addresses


def tap(venue: Any, sink: Sink, on_quote: Callable[[Ticker], None]) -> None:  # noqa: ANN401
    """Pass on every quote that arrives by WebSocket, report every message to `sink`, and report unreadable ones.

    ccxt silently reconnects while nobody waits for a message. Here that counts as a lost connection, so that the gap is
    repaired.
    """
    connect = venue.client
    known: dict[str, Any] = {}
    passed_on: dict[str, Ticker] = {}
    """The quotes of the current message. ccxt may resolve one by itself, and again among those of all symbols."""

    def client(url: str) -> Any:  # noqa: ANN401
        made = connect(url)
        if known.setdefault(url, made) is not made:
            raise ccxt.NetworkError("the connection was lost")
        if "resolve" not in vars(made):
            made.resolve = partial(resolved, made.resolve)
            made.handle_text_or_binary_message = partial(handled, made.handle_text_or_binary_message)
        return made

    def resolved(resolve: Callable[..., object], result: object, message_hash: str) -> object:
        for quote in _quotes_in(result):
            symbol = quote.get("symbol", "")
            if quote != passed_on.get(symbol):
                passed_on[symbol] = dict(quote)  # ccxt may change its own in place
                on_quote(quote)
        return resolve(result, message_hash)

    def handled(handle: Callable[[str | bytes], None], data: str | bytes) -> None:
        sink.heartbeat()
        passed_on.clear()
        try:
            handle(data)
        except Exception as error:  # noqa: BLE001 - on any exception, ccxt would stop reading
            text = data if isinstance(data, str) else data.decode("utf-8", "replace")
            sink.refuse(f"a message cannot be read: {type(error).__name__}", text)

    venue.client = client


def _quotes_in(result: object) -> list[Ticker]:
    """Return the quotes in an update of ccxt: a ticker or, as at Bybit, tickers by symbol."""
    if not isinstance(result, dict):
        return []
    tickers = [result] if "bid" in result else result.values()
    return [each for each in tickers if isinstance(each, dict) and "bid" in each and "ask" in each]


async def next_update(update: Awaitable[Any]) -> Any:  # noqa: ANN401
    """Await ccxt's next update. ccxt cancels waiters when it closes a connection; this raises NetworkError instead."""
    try:
        return await update
    except asyncio.CancelledError:
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise
        raise ccxt.NetworkError("the connection was closed") from None


async def together[T](jobs: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run jobs concurrently and return their results. The first error cancels the others and is raised by itself."""
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(job) for job in jobs]
    except ExceptionGroup as failed:
        raise failed.exceptions[0] from None
    return [task.result() for task in tasks]


def as_feed_error(name: str, error: Exception, retry_after_s: float = 0.0) -> FeedError:
    """Return a FeedError with any error of a feed in one sentence."""
    kind = "" if isinstance(error, FeedError) else f"{type(error).__name__}: "
    reason = " ".join(str(error).split())[:MAX_REASON_CHARS]
    return FeedError(f"{name}: {kind}{reason}{proxy_hint(error)}", retry_after_s)


def asked_wait_s(venue: Any) -> float:  # noqa: ANN401
    """Return for how many more seconds the exchange wants no requests or connections, or 0.

    `check_responses` must have been called on `venue`, because it records that wait.
    """
    dials = getattr(venue, "ws_dial_backoff", None) or {}
    dial_s = max(((state["until"] - venue.milliseconds()) / 1000 for state in dials.values()), default=0.0)
    return float(max(0.0, venue.retry_at - time.monotonic(), dial_s))


def interval_ns_of(timeframe: str) -> int:
    """Return the length of a ccxt timeframe such as `1m`, `1h` or `1d`. Raises FeedError if it is invalid or has no
    fixed length.
    """
    try:
        seconds = ccxt.Exchange.parse_timeframe(timeframe)
    except ccxt.BaseError, ValueError:
        seconds = 0
    if seconds <= 0 or timeframe.endswith(("M", "y")):
        raise FeedError(f"interval {timeframe}: write a number and a unit (s, m, h, d or w), such as 1m")
    return int(seconds) * NS_PER_S


def timeframe_within(venue: Any, symbol: str, bar_s: int) -> tuple[str, int]:  # noqa: ANN401
    """Return the name and seconds of the venue's longest timeframe that divides `bar_s`, or ("", 0) if none does.

    Candles of more than a day do not count, because venues start them on different days.
    """
    names = set(venue.timeframes or ()).difference(traits_of(venue).zoned) if venue.has.get("fetchOHLCV") else ()
    units = "mhd" if venue.id.startswith("binance") and ":" in symbol else "smhd"  # only its spot API has seconds
    lengths = [(venue.parse_timeframe(name), name) for name in names if re.fullmatch(rf"[1-9]\d*[{units}]", name)]
    fitting = (each for each in lengths if bar_s % each[0] == 0 and each[0] * NS_PER_S <= NS_PER_DAY)
    length_s, name = max(fitting, default=(0, ""))
    return name, length_s


def candles_per_page(venue: Any, symbol: str) -> int:  # noqa: ANN401
    """Return the maximum number of candles in a response."""
    return int(venue.feature_value(symbol, "fetchOHLCV", "limit") or CANDLES_PER_PAGE)


async def paged_candles(fetch: Fetch, since: int, until: int, step: int, per_page: int) -> list[Candle]:
    """Return the candles of `step` ms that opened in [since, until), in ms, oldest first.

    An empty page is not the end: some venues, such as Coinbase, search only the time that one page spans. A page
    with a gap is requested once more from there.
    """
    found: list[Candle] = []
    while since < until:
        limit = min(per_page, -(-(until - since) // step))
        listed = {each[0]: each for each in await fetch(since, limit) if each[0] is not None and each[0] >= since}
        steps = pairwise([since - step, *sorted(listed)])
        if (gap := next((a + step for a, b in steps if b - a >= 2 * step), until)) < until:
            last = max(listed)
            listed |= {each[0]: each for each in await fetch(gap, limit) if gap <= (each[0] or 0) <= last}
        page = sorted(listed.values(), key=itemgetter(0))
        found += (each for each in page if each[0] < until)
        since = page[-1][0] + step if page else since + limit * step
    return found


async def candles_between(venue: Any, symbol: str, bar_s: int, since: int, until: int) -> list[Candle]:  # noqa: ANN401
    """Return the candles of `bar_s` in [since, until), in ms, joined from those of `timeframe_within`."""
    timeframe, part_s = timeframe_within(venue, symbol, bar_s)
    fetch = partial(venue.fetch_ohlcv, symbol, timeframe)
    parts = await paged_candles(fetch, since, until, part_s * 1000, candles_per_page(venue, symbol))
    return joined_candles(parts, bar_s * 1000)


async def venue_time(venue: Any, now: int) -> int:  # noqa: ANN401
    """Return `now`, or the venue's time if it tells an earlier one, in ns: this machine's clock may run ahead."""
    with suppress(ccxt.BaseError):
        if venue.has.get("fetchTime") and (ms := await venue.fetch_time()):
            return min(now, int(ms) * NS_PER_MS)
    return now


def joined_candles(parts: Iterable[Candle], step: int) -> list[Candle]:
    """Join shorter candles, oldest first, into those of `step` ms."""
    joined: dict[int, Candle] = {}
    for at, first, high, low, close, volume, *_ in (each for each in parts if None not in each[:5]):
        start = at - at % step
        bar = joined.setdefault(start, [start, first, high, low, close, 0.0])
        bar[2:] = max(bar[2], high), min(bar[3], low), close, bar[5] + (volume or 0.0)
    return list(joined.values())


def why_no_rates(venue: Any, symbol: str) -> str:  # noqa: ANN401 - ccxt's classes share no useful type
    """Return why a market's funding rates cannot be fetched, or an empty string if they can."""
    if not venue.markets[symbol].get("swap"):
        return f"{symbol} is not a perpetual, so it has no funding; name one, such as BTC/USDT:USDT"
    if not venue.has.get("fetchFundingRateHistory"):
        return f"ccxt cannot fetch funding rates from {venue.id}; use `quorum import funding`"
    return ""


async def rates_between(
    traits: Traits, fetch: Callable[..., Awaitable[Any]], since: int, until: int
) -> list[tuple[int, float | None]]:
    """Return the times and funding rates in [since, until), in ms."""
    found: dict[int, float | None] = {}
    end = traits.rates_end
    while since < until:
        answer = await fetch(since, RATES_PER_PAGE, {end: min(since + RATES_SPAN_MS, until)} if end else {})
        page = {each["timestamp"]: each["fundingRate"] for each in answer if (each["timestamp"] or 0) >= since}
        found |= page
        since = since + RATES_SPAN_MS if end else max(page, default=until) + 1
    return [(at, found[at]) for at in sorted(found) if at < until]
