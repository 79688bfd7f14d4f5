"""`quorum data download`: fetches a market's history from its exchange, and resumes where it ended."""

from __future__ import annotations

import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.data.check import describe_gaps
from quorum.cli.data.definitions import Define, print_definitions, stated_values
from quorum.cli.printing import interruptible, print_table, tell
from quorum.schemas.errors import ArchiveError
from quorum.storage.time_span import parse_time

if TYPE_CHECKING:
    from quorum.archive.backfill.progress import BackfillRequest
    from quorum.archive.backfill.run import Outcome, Progress
    from quorum.archive.instruments.definition import Facts
    from quorum.archive.instruments.evidence import Evidence
    from quorum.connectors.store.protocol import Store

SETTLED_MIN = 1
"""Minimum age of the data to fetch, in minutes; exchanges may still revise newer data."""


def download(
    what: Annotated[
        Literal["ohlcv", "trades", "funding"],
        typer.Argument(help="ohlcv: bars; trades: every trade; funding: a perpetual's rates."),
    ],
    exchange: Annotated[str, typer.Option(help="ccxt's name: binance, kraken, coinbase. For stocks: yahoo, alpaca.")],
    symbol: Annotated[str, typer.Option(help="ccxt's name: BTC/USDT; BTC/USDT:USDT for the perpetual.")],
    since: Annotated[str, typer.Option(help="Start, UTC: 2020-01-01; bars count by their close.")],
    until: Annotated[str | None, typer.Option(help="End, UTC, exclusive. Default: a minute ago.")] = None,
    into: Annotated[str, typer.Option(help="Archive: folder or s3://BUCKET/PREFIX.")] = "archive",
    timeframe: Annotated[str, typer.Option(help="Bar length: 1m, 15m, 1h, 1d. Default: 1m; for stocks 1d.")] = "",
    instrument: Annotated[str, typer.Option(help="Name in the archive. Default: SYMBOL@EXCHANGE.")] = "",
    define: Define = None,
) -> None:
    """Download a market's history from its exchange into an archive.

    Skips what the archive already has. Progress is saved per month of bars or hour of trades, so after Ctrl-C the same
    command resumes. At the end, the whole period is checked for gaps. Minutes without a trade may have no candle; such
    gaps are not filled.

    \b
    A year of one-minute bars, and later the bars since then:
      quorum data download ohlcv --exchange binance --symbol BTC/USDT --since 2025-01-01 \\
        --until 2026-01-01 --into archive
      quorum data download ohlcv --exchange binance --symbol BTC/USDT --since 2025-01-01 --into archive

    \b
    Hourly bars of a perpetual, into a bucket:
      quorum data download ohlcv --exchange binance --symbol BTC/USDT:USDT --timeframe 1h \\
        --since 2020-01-01 --into s3://lake/archive

    \b
    The funding rates of a perpetual:
      quorum data download funding --exchange binance --symbol BTC/USDT:USDT --since 2025-01-01

    \b
    A stock's daily bars and corporate actions, in place of its last download:
      quorum data download ohlcv --exchange yahoo --symbol AAPL --since 2000-01-01

    \b
    Every trade of a day:
      quorum data download trades --exchange kraken --symbol BTC/USD --since 2026-03-01 --until 2026-03-02
    """
    from quorum.archive.backfill.progress import BackfillRequest
    from quorum.archive.importers.settings import check_instrument, parse_interval
    from quorum.archive.instruments.evidence import Evidence
    from quorum.schemas.base import NS_PER_MIN

    now_ns = time.time_ns()
    since_ns, until_ns = parse_time(since), parse_time(until)
    settled_ns = (now_ns // NS_PER_MIN - SETTLED_MIN) * NS_PER_MIN
    if exchange in ("yahoo", "alpaca"):
        if what != "ohlcv" or timeframe not in ("", "1d") or "://" in into:
            raise ArchiveError(f"--exchange {exchange}: only daily ohlcv can be downloaded, and only into a folder")
        _download_stock(
            exchange, symbol, (since_ns or 0, min(until_ns or now_ns, now_ns)), Path(into), instrument, define
        )
        return
    if define and what == "funding":
        raise ArchiveError("--define has no effect here: it is for prices; remove it")
    timeframe = timeframe or "1m"
    request = BackfillRequest(
        exchange=exchange,
        symbol=symbol,
        kind="bars" if what == "ohlcv" else what,
        timeframe=timeframe if what == "ohlcv" else "",
        interval_ns=parse_interval(timeframe) if what == "ohlcv" else 0,
        instrument=check_instrument(instrument or f"{symbol}@{exchange}"),
        since_ns=since_ns or 0,
        until_ns=min(until_ns or settled_ns, settled_ns),
    )
    if request.since_ns >= request.until_ns:
        raise ArchiveError(f"--since {since}: must be before the end ({until or 'a minute ago'})")
    _download_market(request, into, Evidence(stated_values(define)))


def _download_market(request: BackfillRequest, into: str, evidence: Evidence) -> None:
    import asyncio

    from quorum.archive.backfill.run import define_market
    from quorum.connectors.store.opening import open_store
    from quorum.display.console import fetch_progress

    store = open_store(into)
    left = f"finished periods are in {into}; repeat the command to resume"
    with interruptible(left), fetch_progress(request.instrument, request.until_ns - request.since_ns) as progress:
        outcome, told = asyncio.run(_fetch(request, store, progress))
    print_table((), _rows(outcome, request, into), f"{request.instrument}: {request.kind}")
    print_definitions({key: each.facts for key, each in define_market(store, request, told, evidence).items()})


def _download_stock(
    source: str, symbol: str, span_ns: tuple[int, int], into: Path, instrument: str, define: list[str] | None
) -> None:
    from quorum.archive.backfill.stocks import fetch_stock, write_stock
    from quorum.cli.data.importing import import_

    stock = fetch_stock(source, symbol.upper(), *(datetime.fromtimestamp(at / 1e9, UTC) for at in span_ns))
    name = instrument or f"{symbol.upper()}/{stock.currency}@{source}"
    import_(
        write_stock(stock, into, name), into, name, define, interval="1d", max_lost_pct=100
    )  # the report counts them
    for day, action, _ in (row for row in stock.actions if row[2] is None):
        tell(f"warning: the {action} of {day} is left out; import what holders got as a corporate action")


async def _fetch(request: BackfillRequest, store: Store, progress: Progress) -> tuple[Outcome, Facts]:
    from quorum.archive.backfill.exchange_history import Venue, connect
    from quorum.archive.backfill.run import backfill

    async with Venue(connect(request.exchange), request.symbol) as venue:
        return await backfill(venue, store, request, progress), venue.facts()


def _rows(outcome: Outcome, request: BackfillRequest, into: str) -> Iterator[tuple[str, str]]:
    from quorum.connectors.external_data import utc
    from quorum.connectors.store.ranges import merged

    yield "requested", f"{utc(request.since_ns)} to {utc(request.until_ns)}"
    if outcome.begins_ns > request.since_ns:
        yield "not available", f"{request.exchange} has nothing before {utc(outcome.begins_ns)}"
    for lo, hi in merged(outcome.fetched):
        yield "fetched", f"{utc(lo)} to {utc(hi)}"
    written = f"{outcome.rows:,} new, in {outcome.files:,} files of {into}"
    yield "rows", written if outcome.fetched else "nothing new to fetch"
    if outcome.why_not_compared:
        yield "not compared", f"the stored bars may have other prices, units or hours ({outcome.why_not_compared})"
    for reason, dropped in outcome.dropped.items():
        yield "dropped", f"{dropped.rows:,}: {reason} ({dropped.example})"
    if outcome.gaps:
        yield "gaps", describe_gaps(outcome.gaps)
