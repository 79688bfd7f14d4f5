"""Tells which market a ticker such as `NVDA` or `BTC` means, and downloads its daily bars."""

import asyncio
import re
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import NamedTuple

import msgspec

from quorum.archive import calendars
from quorum.archive.import_report import findings_in_words
from quorum.archive.instrument_definition import value_of
from quorum.connectors.external_data import printable
from quorum.connectors.keys import ALPACA_KEYS
from quorum.connectors.sources.spelling import exchange_symbol, yahoo_symbol
from quorum.connectors.store.opening import open_store
from quorum.importers.downloads.progress import BackfillRequest, Span
from quorum.importers.downloads.stocks import Stock, download_settings, fetch_stock, write_stock
from quorum.importers.files.run import import_files
from quorum.importers.instruments.evidence import ImportEvidence
from quorum.importers.instruments.names import listing
from quorum.market.calendar import Calendar, calendar_of
from quorum.runtime.environment import VARIABLES
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.currencies import NATIONAL
from quorum.schemas.errors import ArchiveError

WARM_UP_NS = 400 * NS_PER_DAY
"""Prices begin this long before the first question, so that it has a year's chart and settled indicators."""
SETTLING_NS = 20 * NS_PER_MIN
"""After this time a stock's close is final, also at a source whose prices are delayed."""
STOCK_SOURCES = ("alpaca", "yahoo")
BARE_COINS = ("BTC", "ETH")
"""Any other coin needs its quote currency, because SOL, LINK and LTC are also the tickers of companies."""
COIN_NAMES = {
    "ADA": "Cardano",
    "BCH": "Bitcoin Cash",
    "BTC": "Bitcoin",
    "DOGE": "Dogecoin",
    "DOT": "Polkadot",
    "ETH": "Ethereum",
    "LINK": "Chainlink",
    "LTC": "Litecoin",
    "SOL": "Solana",
}
_DAY_MS = NS_PER_DAY // NS_PER_MS
_RATE = "=X"
_FORM = re.compile(
    r"(?P<base>[A-Z]{6}=X|[A-Z0-9][A-Z0-9.&-]{0,19}?)"
    r"(?:(?:/|-(?=USD|EUR|BTC|ETH))(?P<quote>[A-Z]{3,5}))?"
    r"(?:@(?P<venue>\w+))?"
)


class Session(NamedTuple):
    """A trading day, in ns."""

    day: int
    """Its date, as midnight in UTC."""
    opened_at: int


class Ticker(NamedTuple):
    """A stock, a coin or an exchange rate, and the source of its prices."""

    base: str
    venue: str
    quote: str = "USD"
    """A coin's currency. That of a stock comes with its prices."""

    @property
    def is_coin(self) -> bool:
        """Whether its venue is a crypto exchange."""
        return self.venue not in STOCK_SOURCES

    @property
    def is_rate(self) -> bool:
        """Whether it is one of Yahoo's exchange rates, such as `USDJPY=X`."""
        return self.base.endswith(_RATE)

    @property
    def is_us_stock(self) -> bool:
        """Whether it is a stock without the suffix of a foreign exchange."""
        return not (self.is_coin or self.is_rate or _is_foreign(self.base))

    @property
    def market_name(self) -> str:
        """Its name, whichever source it comes from and however it was spelled: `BRK-B`, or `ETH/BTC`."""
        return f"{self.base}/{self.quote}" if self.is_coin else yahoo_symbol(self.base)

    @property
    def calendar(self) -> Calendar | None:
        """The sessions of a stock's exchange; None for anything else, or if they are unknown."""
        if self.is_coin or self.is_rate:
            return None
        return _calendar("XNYS" if self.is_us_stock else str(value_of(listing(self.base)[1], "exchange")))

    def finished_until(self, now: int) -> int:
        """Return where a download must end at `now` to have each daily bar that has closed, and no other, in ns."""
        today = now - now % NS_PER_DAY
        if self.is_coin:
            return today + 1
        if not (calendar := self.calendar):
            return today
        return int(calendar.days[_first_unfinished(calendar, now) - 1]) + NS_PER_DAY

    def unfinished_session(self, now: int) -> Session | None:
        """Return the session that has opened by `now`, and whose bar is not final; None if no such one is known."""
        if self.is_coin:
            today = now - now % NS_PER_DAY
            return Session(today, today)
        if not (calendar := self.calendar):
            return None
        index = _first_unfinished(calendar, now)
        session = Session(int(calendar.days[index]), int(calendar.day_opens[index]))
        return session if session.opened_at <= now else None

    @property
    def market(self) -> Ticker | None:
        """The benchmark that models compare it with: SPY for a US stock, Bitcoin for a coin, or else None."""
        if self.is_coin:
            base = "BTC"
        elif self.is_us_stock:
            base = "SPY"
        else:
            base = self.base
        return None if base in (self.base, self.quote) else self._replace(base=base)


@cache
def _calendar(exchange: str) -> Calendar | None:
    if exchange not in calendars.names():
        return None
    return calendar_of(msgspec.convert(calendars.stored(calendars.names()[exchange]), TradingHours))


def _first_unfinished(calendar: Calendar, now: int) -> int:
    return int(calendar.day_closes.searchsorted(now - SETTLING_NS, "right"))


class DownloadedPrices(NamedTuple):
    """The result of downloading a ticker's prices: its instrument id, its name and any warnings."""

    instrument: str
    name: str
    """Of the company or coin; empty if the source does not tell."""
    warnings: list[str]


def parse_ticker(text: str) -> Ticker:
    """Parse `NVDA`, `7203.T`, `BTC`, `SOL-USD` or `SOL/USDT@okx`. Raises ArchiveError. Sends no request.

    A US stock comes from Alpaca if one of its keys is set, and any other from Yahoo. A coin comes from Coinbase if it
    is quoted in dollars, and otherwise from Binance.
    """
    if not (found := _FORM.fullmatch(text.upper())):
        raise ArchiveError(
            f"{printable(text)} is no ticker; write a stock like NVDA, or a coin like SOL/USD[@EXCHANGE]"
        )
    base = found["base"]
    quote = found["quote"] or "USD"
    if found["venue"]:
        return Ticker(base, found["venue"].lower(), quote)
    if found["quote"] or base in BARE_COINS:
        return Ticker(base, "coinbase" if quote == "USD" else "binance", quote)
    if base in COIN_NAMES:
        raise ArchiveError(
            f"{base} may be a coin or a stock; write {base}/USD for {COIN_NAMES[base]}, or {base}@yahoo for a stock"
        )

    at_yahoo = Ticker(yahoo_symbol(base), "yahoo")
    has_alpaca = any(map(VARIABLES.get, ALPACA_KEYS))
    return Ticker(exchange_symbol(base), "alpaca") if has_alpaca and at_yahoo.is_us_stock else at_yahoo


def dollar_rate(currency: str) -> Ticker:
    """Return the ticker whose price converts between the dollar and another currency, which may be a coin."""
    return Ticker(f"USD{currency}{_RATE}", "yahoo") if currency in NATIONAL else Ticker(currency, "coinbase")


def _is_foreign(symbol: str) -> bool:
    symbol = yahoo_symbol(symbol)
    return "." in symbol and bool(listing(symbol)[1])


def download_prices(ticker: Ticker, span: Span, into: Path) -> DownloadedPrices:
    """Write the daily bars of a span, in ns, and a stock's corporate actions to an archive.

    Raises ArchiveError or VenueError if the source does not know the ticker, or cannot be reached.
    """
    if ticker.is_coin:
        return asyncio.run(download_coin(ticker, span, into))[0]
    since, until = (datetime.fromtimestamp(at / NS_PER_S, UTC) for at in span)
    stock = fetch_stock(ticker.venue, ticker.base, since, until, into)
    return store_stock(ticker, stock, into)


def store_stock(ticker: Ticker, stock: Stock, into: Path) -> DownloadedPrices:
    """Import the bars and corporate actions of a stock, or the bars of an exchange rate. Raises ArchiveError."""
    if ticker.is_rate:
        instrument = f"{ticker.base}@{ticker.venue}"
        facts = {"kind": "forex"}
    else:
        instrument = f"{ticker.base}/{stock.currency}@{ticker.venue}"
        facts = {"kind": "stock"} | ({"exchange": "US"} if ticker.is_us_stock else {})
    reports = list(import_files(write_stock(stock, into, instrument), into, download_settings(instrument, facts)))
    warnings = [text for each in reports for text in findings_in_words(each.kind, each.dropped, each.widened)]
    warnings += (f"the {action} of {day} is left out" for day, action, value in stock.actions if value is None)
    return DownloadedPrices(instrument, stock.name, warnings)


async def download_coin(
    ticker: Ticker, span: Span, into: Path, now: int = 0
) -> tuple[DownloadedPrices, dict[int, float]]:
    """Like `download_prices`. With `now`, also return the closes of yesterday and of today so far, by their days."""
    from quorum.importers.downloads.exchange_history import ExchangeMarket, connect  # noqa: PLC0415 - a stock needs no ccxt
    from quorum.importers.downloads.run import backfill, define_market  # noqa: PLC0415

    symbol = f"{ticker.base}/{ticker.quote}"
    store = open_store(str(into))
    request = BackfillRequest(
        exchange=ticker.venue,
        symbol=symbol,
        kind="bars",
        timeframe="1d",
        interval_ns=NS_PER_DAY,
        instrument=f"{symbol}@{ticker.venue}",
        since_ns=span[0],
        until_ns=span[1],
    )
    async with ExchangeMarket(connect(ticker.venue), symbol) as venue:
        outcome = await backfill(venue, store, request)
        if not define_market(store, request, venue.facts(), ImportEvidence({})):
            raise ArchiveError(f"{ticker.venue} has no prices of {symbol} in this period; choose a later one")
        yesterday_ms = (now // NS_PER_DAY - 1) * _DAY_MS
        latest = await venue.candles("1d", yesterday_ms, now // NS_PER_MS, _DAY_MS) if now else []
    warnings = findings_in_words("bars", outcome.dropped, outcome.widened)
    if outcome.gaps and outcome.gaps.holes:
        warnings.append(f"some days are missing; `quorum data check {into}` lists them")
    closes = {candle[0] * NS_PER_MS: float(candle[4]) for candle in latest}
    return DownloadedPrices(request.instrument, COIN_NAMES.get(ticker.base, ""), warnings), closes
