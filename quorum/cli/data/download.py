"""`quorum data download`: fetches prices, news and figures of the past, and resumes where it ended."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.data.check import describe_gaps
from quorum.cli.data.definitions import Define, print_definitions, stated_values
from quorum.cli.printing import interruptible, print_table, warn
from quorum.display.idle_options import IdleOption, unused_notes
from quorum.runs.time_span import parse_time
from quorum.schemas.errors import ArchiveError, FeedError

if TYPE_CHECKING:
    from quorum.archive.instrument_definition import Facts
    from quorum.connectors.store.protocol import Store
    from quorum.importers.downloads.progress import BackfillRequest
    from quorum.importers.downloads.run import BackfillResult, Progress
    from quorum.importers.instruments.evidence import ImportEvidence

SETTLED_MIN = 1
"""Minimum age of the data to fetch, in minutes; exchanges may still revise newer data."""
SOURCES = {
    "news": ("alpaca", "finnhub", "gdelt", "yahoo"),
    "filings": ("edgar",),
    "statements": ("edgar",),
    "series": ("fred",),
}
"""The sources of what does not come from an exchange."""


def download(
    what: Annotated[
        Literal["ohlcv", "trades", "funding", "news", "filings", "statements", "series"],
        typer.Argument(
            help="What to download: ohlcv (bars), trades, funding (a perpetual's rates), news, filings or statements"
            " (from SEC EDGAR), or series (from FRED)."
        ),
    ],
    symbol: Annotated[
        str,
        typer.Option(
            help="A pair (BTC/USDT), a perpetual (BTC/USDT:USDT), a stock (AAPL) or a FRED series (CPIAUCSL)."
        ),
    ],
    since: Annotated[
        str,
        typer.Option("--from", help="Start in UTC, such as 2020-01-01. Bars are selected by their closing time."),
    ],
    exchange: Annotated[
        str,
        typer.Option(
            "--source",
            help="Where to download from. For crypto, an exchange's id in ccxt, such as binance. For stocks, yahoo"
            " or alpaca. For news, alpaca, finnhub, gdelt or yahoo.",
        ),
    ] = "",
    until: Annotated[str | None, typer.Option("--to", help="End in UTC, exclusive. Default: a minute ago.")] = None,
    into: Annotated[str, typer.Option(help="The archive to write to: a folder or s3://BUCKET/PREFIX.")] = "archive",
    timeframe: Annotated[
        str, typer.Option("--interval", help="Bar length, such as 1m, 15m, 1h or 1d. Default: 1m, or 1d for stocks.")
    ] = "",
    instrument: Annotated[str, typer.Option(help="The instrument's id in the archive. Default: SYMBOL@SOURCE.")] = "",
    name: Annotated[str, typer.Option(help="For news from GDELT: the name to search for, such as Nvidia.")] = "",
    define: Define = None,
) -> None:
    """Download prices, news, filings or figures into an archive.

    A download adds to what the archive has, and deletes nothing. Progress is saved after each month of bars, page of
    news or hour of trades, so the same command resumes after Ctrl-C. At the end, the whole period is checked for gaps.
    An exchange may have no bar for a minute without trades, and Quorum does not invent one.

    \b
    A year of one-minute bars, and later the bars since then:
      quorum data download ohlcv --source binance --symbol BTC/USDT --from 2025-01-01 \\
        --to 2026-01-01 --into archive
      quorum data download ohlcv --source binance --symbol BTC/USDT --from 2025-01-01 --into archive

    \b
    Hourly bars of a perpetual, into a bucket:
      quorum data download ohlcv --source binance --symbol BTC/USDT:USDT --interval 1h \\
        --from 2020-01-01 --into s3://lake/archive

    \b
    The funding rates of a perpetual:
      quorum data download funding --source binance --symbol BTC/USDT:USDT --from 2025-01-01

    \b
    A stock's daily bars and corporate actions:
      quorum data download ohlcv --source yahoo --symbol AAPL --from 2000-01-01

    \b
    Every trade of a day:
      quorum data download trades --source kraken --symbol BTC/USD --from 2026-03-01 --to 2026-03-02

    \b
    News, statements and inflation, each as it was known:
      quorum data download news --source gdelt --symbol NVDA --name Nvidia --from 2026-01-01
      quorum data download statements --symbol NVDA --from 2026-01-01
      quorum data download series --symbol CPIAUCSL --from 2026-01-01
    """
    from quorum.importers.downloads.progress import BackfillRequest
    from quorum.importers.files.settings import check_instrument, parse_interval
    from quorum.importers.instruments.evidence import ImportEvidence
    from quorum.schemas.base import NS_PER_MIN

    now_ns = time.time_ns()
    since_ns = parse_time(since)
    until_ns = parse_time(until)
    settled_ns = (now_ns // NS_PER_MIN - SETTLED_MIN) * NS_PER_MIN
    exchange = _source(what, exchange)
    why = f"does not apply to {what} from {exchange}"
    is_given_and_idle = {
        IdleOption("--name", why): name and exchange != "gdelt",
        IdleOption("--interval", why): timeframe and what != "ohlcv",
        IdleOption("--instrument", why, is_counted_on=True): instrument and what == "series",
        IdleOption("--define", why, is_counted_on=what not in SOURCES): define and what not in ("ohlcv", "trades"),
    }
    warn(*unused_notes([option for option, is_idle in is_given_and_idle.items() if is_idle], ArchiveError))
    if what in SOURCES:
        span_ns = (since_ns or 0, min(until_ns or settled_ns, settled_ns))
        _download_published(
            what,
            exchange,
            symbol.upper(),
            span_ns,
            into,
            name=name,
            instrument=instrument and check_instrument(instrument),
        )
        return
    if exchange in ("yahoo", "alpaca"):
        if what != "ohlcv" or timeframe not in ("", "1d") or "://" in into:
            raise ArchiveError(f"--source {exchange}: only daily ohlcv can be downloaded, and only into a folder")
        _download_stock(
            exchange, symbol, (since_ns or 0, min(until_ns or now_ns, now_ns)), Path(into), instrument, define
        )
        return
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
        raise ArchiveError(f"--from {since}: must be before the end ({until or 'a minute ago'})")
    _download_market(request, into, ImportEvidence(stated_values(define)))


def _source(what: str, given: str) -> str:
    """Return the exchange or source. It need not be given if there is only one."""
    choices = SOURCES.get(what, ())
    if len(choices) == 1 and not given:
        return choices[0]
    if choices and given not in choices:
        raise ArchiveError(f"for {what}, set --source to {' or '.join(choices)}")
    if not given:
        raise ArchiveError(f"for {what}, set --source, as in --source binance")
    return given


def _download_published(
    what: str, source: str, symbol: str, span_ns: tuple[int, int], into: str, *, name: str, instrument: str
) -> None:
    from quorum.connectors.sources.news import NewsSubject
    from quorum.connectors.store.opening import open_store
    from quorum.display.console import fetch_progress
    from quorum.importers.downloads import published
    from quorum.schemas.base import base_of
    from quorum.schemas.press_names import press_names

    store = open_store(into)
    with interruptible(f"finished periods are in {into}; repeat the command to resume"):
        if what == "news":
            subject = NewsSubject(base_of(symbol), press_names(base_of(symbol), name), is_coin="/" in symbol)
            with fetch_progress(symbol, span_ns[1] - span_ns[0]) as progress:
                coverage = published.download_news(source, subject, store, instrument or symbol, span_ns, progress)
        elif what == "filings":
            key = instrument or (_instrument_of(symbol, store) if symbol.isdecimal() else symbol)
            coverage = published.download_filings(symbol, store, key, span_ns)
        elif what == "statements":
            coverage = published.download_statements(
                symbol, store, instrument or _instrument_of(symbol, store), span_ns
            )
        else:
            coverage = published.download_vintages(symbol, store, span_ns)
    if coverage.failure and coverage.rows:
        print_table((), coverage.lines(), f"{symbol}: {what} from {source}")
        raise FeedError(f"{coverage.failure}: what has arrived is kept, and the same command resumes")
    if coverage.failure:
        raise coverage.failure
    if not coverage.rows:
        kind = "statements in US GAAP and dollars" if what == "statements" else what
        raise ArchiveError(f"{source} has no {kind} of {symbol} in this period; check the symbol and --from")
    print_table((), coverage.lines(), f"{symbol}: {what} from {source}")


def _instrument_of(symbol: str, store: Store) -> str:
    """Return the one instrument of an archive that has this ticker."""
    from quorum.archive.catalog import read_catalog
    from quorum.schemas.base import base_of

    found = [each for each in read_catalog(store).definitions if base_of(each) == symbol]
    if len(found) != 1:
        has = " and ".join(found) or f"no prices of {symbol}"
        raise ArchiveError(f"{store.where} has {has}; name the instrument with --instrument, as your book does")
    return found[0]


def _download_market(request: BackfillRequest, into: str, evidence: ImportEvidence) -> None:
    import asyncio

    from quorum.connectors.store.opening import open_store
    from quorum.display.console import fetch_progress
    from quorum.importers.downloads.run import define_market

    store = open_store(into)
    left = f"finished periods are in {into}; repeat the command to resume"
    with interruptible(left), fetch_progress(request.instrument, request.until_ns - request.since_ns) as progress:
        outcome, told = asyncio.run(_fetch(request, store, progress))
    print_table((), _rows(outcome, request, into), f"{request.instrument}: {request.kind}")
    print_definitions({key: each.facts for key, each in define_market(store, request, told, evidence).items()})


def _download_stock(
    source: str, symbol: str, span_ns: tuple[int, int], into: Path, instrument: str, define: list[str] | None
) -> None:
    from quorum.cli.data.importing import import_and_report
    from quorum.importers.downloads.stocks import download_settings, fetch_stock, write_stock

    since, until = (datetime.fromtimestamp(at / 1e9, UTC) for at in span_ns)
    stock = fetch_stock(source, symbol.upper(), since, until, into, instrument)
    name = instrument or f"{symbol.upper()}/{stock.currency}@{source}"
    settings = download_settings(name, stated_values(define))
    import_and_report(write_stock(stock, into, name), into, settings, dry=False, as_json=False)
    for day, action, _ in (row for row in stock.actions if row[2] is None):
        warn(f"the {action} of {day} is left out; import what holders got as a corporate action")


async def _fetch(request: BackfillRequest, store: Store, progress: Progress) -> tuple[BackfillResult, Facts]:
    from quorum.importers.downloads.exchange_history import ExchangeMarket, connect
    from quorum.importers.downloads.run import backfill

    async with ExchangeMarket(connect(request.exchange), request.symbol) as venue:
        return await backfill(venue, store, request, progress), venue.facts()


def _rows(outcome: BackfillResult, request: BackfillRequest, into: str) -> Iterator[tuple[str, str]]:
    from quorum.archive.import_report import WIDENED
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
    if outcome.widened:
        yield "repaired", f"{outcome.widened.rows:,}: {WIDENED} ({outcome.widened.example})"
    if outcome.gaps:
        yield "gaps", describe_gaps(outcome.gaps)
