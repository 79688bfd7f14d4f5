"""Brings a ticker's prices up to the present: every finished session, and the price in the one that is running."""

import asyncio
from pathlib import Path
from threading import Lock, Semaphore
from typing import NamedTuple

from quorum.connectors.sources.service import time_at
from quorum.importers.downloads.stocks import Stock, fetch_stock, rebuilt_bar
from quorum.importers.downloads.ticker import SETTLING_NS, DownloadedPrices, Ticker, download_coin, store_stock
from quorum.schemas.base import NS_PER_DAY

LONGEST_CLOSE_NS = 10 * NS_PER_DAY
"""Where the calendar is unknown, a last bar of this age is taken for a pause, as at the lunar new year."""
_fetching = Semaphore(4)
"""Yahoo blocks clients that send many requests at once."""
_writing = Lock()


class LatestPrices(NamedTuple):
    """What a source has of a ticker at present."""

    downloaded: DownloadedPrices
    price: float | None
    """In the session that is not finished yet; None if there is no such session, or no price of it."""
    missing: str
    """The price that should be there and is not, in words; empty if none is missing."""


def download_latest(ticker: Ticker, since: int, now: int, into: Path) -> LatestPrices:
    """Write the finished daily bars from `since` to `now`, in ns, into an archive. Thread-safe.

    Raises ArchiveError or VenueError if the source does not know the ticker, or cannot be reached.
    """
    download = _of_coin if ticker.is_coin else _of_stock
    downloaded, last_day, price = download(ticker, since, now, into)
    return LatestPrices(downloaded, price, _missing(ticker, now, last_day, has_price=price is not None))


def _missing(ticker: Ticker, now: int, last_day: str, *, has_price: bool) -> str:
    is_calendar_known = ticker.is_coin or ticker.calendar is not None
    due_day = _day(ticker.finished_until(now) - (NS_PER_DAY if is_calendar_known else LONGEST_CLOSE_NS))
    if last_day < due_day:
        return f"{ticker.venue} has no prices of it for {due_day}, the last session"

    # A source may be late by as much at the open as at the close.
    session = ticker.unfinished_session(now)
    if session and not has_price and now > session.opened_at + SETTLING_NS:
        return f"{ticker.venue} has no price of it in today's session"
    return ""


def _of_stock(ticker: Ticker, since: int, now: int, into: Path) -> tuple[DownloadedPrices, str, float | None]:
    """Return the download, the day of its last bar, and the price since then."""
    finished_until = ticker.finished_until(now)
    session = ticker.unfinished_session(now)
    until = finished_until if ticker.calendar else finished_until + NS_PER_DAY
    if session:  # today's split or dividend is already in today's price
        until = session.day + NS_PER_DAY

    with _fetching:
        stock = fetch_stock(ticker.venue, ticker.base, time_at(since), time_at(until), into)
        priced = sorted(bar for bar in stock.bars if "nan" not in bar)
        finished = [bar for bar in priced if bar[0] < _day(finished_until)]
        unfinished = priced[len(finished) :]
        rebuilt = _rebuilt(ticker, stock._replace(bars=finished), finished_until - NS_PER_DAY)

    with _writing:
        downloaded = store_stock(ticker, stock._replace(bars=[*finished, *rebuilt]), into)
    downloaded.warnings.extend(f"{ticker.venue} lacks {bar[0]}, so its intraday prices stand in" for bar in rebuilt)
    last_day = max((bar[0] for bar in (*finished, *rebuilt)), default="")
    return downloaded, last_day, float(unfinished[-1][4]) if unfinished else None


def _rebuilt(ticker: Ticker, stock: Stock, last_day: int) -> list[tuple[object, ...]]:
    """Return the bar of the last session if Yahoo has left it empty, as it often does until the next open."""
    day = _day(last_day)
    is_missing = stock.bars and stock.bars[-1][0] < day
    is_split_since = any(action == "split" and ex_date > day for ex_date, action, _ in stock.actions)
    calendar = ticker.calendar
    if not (is_missing and calendar and ticker.venue == "yahoo") or is_split_since:
        return []
    closed_at = int(calendar.day_closes[calendar.days.searchsorted(last_day)])
    bar = rebuilt_bar(ticker.base, day, time_at(closed_at))
    return [bar] if bar else []


def _of_coin(ticker: Ticker, since: int, now: int, into: Path) -> tuple[DownloadedPrices, str, float | None]:
    """Return the download, the day of its last bar, and the price since then."""
    with _writing:
        downloaded, closes = asyncio.run(download_coin(ticker, (since, ticker.finished_until(now)), into, now))
    today = _day(now)
    by_day = {_day(at): close for at, close in closes.items()}
    return downloaded, max((day for day in by_day if day < today), default=""), by_day.get(today)


def _day(at: int) -> str:
    return str(time_at(at).date())
