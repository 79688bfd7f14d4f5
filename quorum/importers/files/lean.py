"""QuantConnect LEAN's data files: zipped CSV without a header, in `TYPE/MARKET/RESOLUTION`.

Files of one day have it in their name, and the milliseconds since midnight in their first column. Equity prices are
integers in units of 1/10,000. They are raw, and filed by ticker: `map_files` says which company had it when, and
`factor_files` has that company's dividends and splits.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime
from functools import lru_cache
from itertools import pairwise
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from msgspec.structs import replace

from quorum.archive.calendars import stored
from quorum.archive.import_report import SUSPICIOUS
from quorum.archive.instrument_definition import read
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_names import OHLC
from quorum.importers.files.column_types import floats, mostly, times
from quorum.importers.files.corporate_actions import Told, note_actions_known, simplest, starts_of
from quorum.importers.files.file_names import symbol_in
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.symbols import instruments
from quorum.importers.files.vendors import Vendor
from quorum.importers.instruments.exchanges import CRYPTO_EXCHANGES
from quorum.importers.instruments.names import of_exchange
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.errors import ArchiveError

_OF_DAY = re.compile(r"(\d{8})_(trade|quote)\.zip")
_IN_UTC = "cme cbot nymex comex ice cfe sgx nyseliffe oanda interactivebrokers gdax ftx ftxus".split()
_ZONES = {
    **dict.fromkeys([*_IN_UTC, *map(str.lower, CRYPTO_EXCHANGES)], "UTC"),
    "usa": "America/New_York",
    "cboe": "America/New_York",
    "india": "Asia/Kolkata",
    "eurex": "Europe/Berlin",
    "hkfe": "Asia/Hong_Kong",
    "krx": "Asia/Seoul",
    "ose": "Asia/Tokyo",
    "fxcm": "Etc/GMT+5",
    "cfd/fxcm": "UTC",
    "future/ice/DX": "America/New_York",
    **{f"index/usa/{ticker}": "America/Chicago" for ticker in ("SPX", "NDX", "VIX")},
}
"""LEAN's `dataTimeZone` by market, and its exceptions. The zone of any other market is asked for."""
_EXCHANGES = {"usa": "XNYS", "india": "XBOM"}
_TYPES = {
    "equity": "stock",
    "index": "index",
    "forex": "forex",
    "cfd": "",
    "crypto": "crypto",
    "cryptofuture": "perpetual",
    "future": "future",
}
"""Kinds of instruments by folder."""
_INTERVALS = {"tick": 0, "second": NS_PER_S, "minute": NS_PER_MIN, "hour": 60 * NS_PER_MIN, "daily": NS_PER_DAY}
_STILL_LISTED = "2049"
_FLAGS = "exchange condition suspicious"
_BID, _ASK = (" ".join(f"{side}_{field}" for field in (*OHLC, "size")) for side in ("bid", "ask"))


def is_lean(path: Path, table: pa.Table) -> bool:
    """Return whether a table comes from a data file of QuantConnect's LEAN, judging by its name or its first column."""
    is_long = path.suffix == ".zip" and table.column_names[0] == "1" and mostly(table[0], r"^\d{8} \d\d:\d\d$")
    return is_long or _OF_DAY.fullmatch(path.name) is not None


def pick_lean(path: Path, member: str, table: pa.Table, batch: ImportBatch) -> Picked:
    """Return the columns of a LEAN data file under the archive's names.

    `member` is its name inside the zip at `path`. Also sets the batch's type of data, time zone and price scale. Raises
    ArchiveError.
    """
    day = _OF_DAY.fullmatch(path.name)
    security, market, resolution, *_ = path.resolve().parts[-5 if day else -4 :] + ("",) * 3
    if security not in _TYPES or resolution not in _INTERVALS:
        if day:
            raise ArchiveError(f"not a LEAN path; expected {'|'.join(_TYPES)}/MARKET/RESOLUTION/SYMBOL/{path.name}")
        security = ""
        market = ""
        resolution = ""
    ticker = path.resolve().parent.name.upper() if day else symbol_in(path.name)
    folder = f"{security}/{market}"
    zone = _ZONES.get(f"{folder}/{ticker}") or _ZONES.get(folder) or _ZONES.get(market, "")
    reason = f"LEAN's folder {folder}"
    batch.told = read(reason, kind=_TYPES.get(security, "")) | of_exchange(
        "XOSE" if market == "ose" else market, reason
    )
    batch.vendor = Vendor("LEAN", zone, scale=10_000 if security in ("equity", "") else 1, is_raw=security == "equity")
    batch.settings = replace(batch.settings, interval_ns=_INTERVALS.get(resolution, batch.settings.interval_ns))
    is_quotes = day[2] == "quote" if day else table.num_columns > len(_BID.split()) * 2
    if resolution == "tick":
        layout = f"bid bid_size ask ask_size {_FLAGS}" if is_quotes else f"price size {_FLAGS}"
        layout = "bid ask" if security in ("forex", "cfd") else layout
    else:
        layout = f"{_BID} {_ASK}" if is_quotes else f"{' '.join(OHLC)} volume"
    fields = ["ts", *layout.split()]
    if not len(layout.removesuffix(_FLAGS).split()) < table.num_columns - 1 <= len(fields):
        raise ArchiveError(f"{member!r} is not of the form {','.join(fields)}")
    picked = dict(zip(fields, table.columns[:-1], strict=False)) | {ROW: table[ROW]}
    expiry = re.search(r"_(\d{6,8})\.csv$", member)
    symbol = ticker + (f"-{expiry[1]}" if expiry else "")
    picked["symbol"] = pa.chunked_array([pa.repeat(symbol, len(table))])
    has_trades = security not in ("forex", "cfd", "") or batch.settings.kind == "ticks"
    batch.report.kind = "quotes" if is_quotes and has_trades else "bars"
    if resolution == "tick":
        batch.report.kind = "quotes" if is_quotes else "trades"
    if day:
        picked["ts"] = _times(day[1], picked["ts"])
    if security == "equity":
        days = pa.repeat(day[1], len(table)) if day else pc.utf8_slice_codeunits(picked["ts"], 0, 8)
        picked["symbol"] = _companies(path.resolve().parents[2 if day else 1] / "map_files", symbol, days, batch)
    return _last_quotes(picked, batch) if "bid_open" in picked and has_trades else _unflagged(picked, batch)


def _times(day: str, column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return local times. Those outside the day become null."""
    try:
        midnight = datetime.strptime(day, "%Y%m%d")  # noqa: DTZ007 - local time
    except ValueError:
        raise ArchiveError(f"{day} is not a date") from None
    ms = floats(column)
    within = pc.and_(pc.greater_equal(ms, 0.0), pc.less(ms, NS_PER_DAY / NS_PER_MS))
    since_ns = pc.cast(pc.round(pc.multiply(pc.if_else(within, ms, None), float(NS_PER_MS))), pa.int64())
    return pc.add(pa.scalar(midnight, pa.timestamp("ns")), since_ns.cast(pa.duration("ns")))


def _last_quotes(picked: Picked, batch: ImportBatch) -> Picked:
    """Return the quote at the end of each bar. Bars of quotes would contradict those of the market's trades."""
    batch.note("only the last quote of each bar is kept, because archives store quotes, not bars of quotes")
    at = picked["ts"]
    if not pa.types.is_timestamp(at.type):
        at = pc.strptime(at, "%Y%m%d %H:%M", "ns", error_is_null=True)
    ends = {"ts": pc.add(at, pa.scalar(batch.settings.interval_ns or NS_PER_DAY, pa.duration("ns")))}
    ends["number"] = times(at, batch.settings.tz or batch.vendor.zone)
    kept = {name: picked[name] for name in (ROW, "symbol", "bid_size", "ask_size")}
    return kept | ends | {side: picked[f"{side}_close"] for side in ("bid", "ask")}


def _unflagged(picked: Picked, batch: ImportBatch) -> Picked:
    """Drop ticks that the source flags as suspicious: they are far from the market, and may have been canceled."""
    if "suspicious" not in picked:
        return picked
    batch.used.add("keep_suspicious")
    flagged = pc.equal(picked["suspicious"], "1").fill_null(fill_value=False)
    if batch.settings.keep_suspicious or not (count := pc.sum(flagged).as_py()):
        return picked
    batch.report.drop(SUSPICIOUS, count, batch.report.place_of(picked[ROW].filter(flagged)[0].as_py()))
    return {name: column.filter(pc.invert(flagged)) for name, column in picked.items()}


# Factor and map files


def is_lean_actions(path: Path) -> bool:
    """Return whether a file has LEAN's corporate actions: it is a CSV in `factor_files` or `map_files`."""
    return path.suffix == ".csv" and path.resolve().parent.name in ("factor_files", "map_files")


def lean_actions(path: Path, batch: ImportBatch) -> Iterator[Told]:
    """Yield the dividends and splits of a factor file, or the delisting in a map file. Raises ArchiveError."""
    *_, market, folder, _ = path.resolve().parts
    batch.report.format = f"LEAN {folder[:-1].replace('_', ' ')}"
    rows = _lines(path)
    key = instruments({"symbol": pa.chunked_array([[path.stem.upper()]])}, batch, 1)[0][0].as_py()
    try:
        before = np.array([f"{day[:4]}-{day[4:6]}-{day[6:]}" for day, *_ in rows], "datetime64[D]")
        days = np.busday_offset(before, 1, "backward", busdaycal=_trading_days(market))
        starts = starts_of(pa.chunked_array([days]), _ZONES.get(market, ""))
        if folder == "map_files":
            yield from [Told(key, starts[-1], "delisting")] if rows[-1][0] < _STILL_LISTED else []
            return
        note_actions_known(key, batch)
        factors = ([float(cell) for cell in row[1:4]] for row in rows)
        for at, ((paid, split, close), (next_paid, next_split, _)) in zip(starts, pairwise(factors), strict=False):
            if (ratio := simplest(next_split / split)) != 1:
                yield Told(key, at, "split", ratio)
            if paid != next_paid:
                yield Told(key, at, "dividend", round(close / ratio * (1 - paid / next_paid), 6))
    except ValueError, ArithmeticError:
        form = "date,ticker" if folder == "map_files" else "date,price factor,split factor,reference price"
        raise ArchiveError(f"is not of the form {form}") from None


@lru_cache(1)
def _trading_days(market: str) -> np.busdaycalendar:
    return np.busdaycalendar(holidays=stored(_EXCHANGES[market])["holidays"] if market in _EXCHANGES else [])


def _lines(path: Path) -> list[list[str]]:
    return [line.split(",") for line in path.read_text("utf-8-sig", "replace").split()]


@lru_cache(1)
def _holders(folder: Path) -> dict[str, list[tuple[str, str, str]]]:
    """Return, by ticker, the companies that had it, each with two days that its own lie between."""
    found = defaultdict(list)
    for path in sorted(folder.glob("*.csv")):
        rows = [row for row in _lines(path) if len(row) > 1]
        for n, (before, (last, ticker, *_)) in enumerate(pairwise(rows)):
            found[ticker.upper()].append((path.stem.upper(), before[0] + "+" * (n > 0), last))  # from the day after
    return found


def _companies(folder: Path, ticker: str, days: pa.Array, batch: ImportBatch) -> pa.ChunkedArray:
    """Return the company of each row, by the name of its map file. One that has none must not pass for another."""
    names = pa.repeat(f"{ticker}.0" if (folder / f"{ticker.lower()}.csv").is_file() else ticker, len(days))
    for company, first, last in _holders(folder).get(ticker, ()):
        names = pc.if_else(pc.and_(pc.greater_equal(days, first), pc.less_equal(days, last)), company, names)
    if (found := sorted(pc.unique(names).drop_null().to_pylist())) != [ticker]:
        batch.note(f"by the map files, the ticker {ticker} stands for {' and '.join(found)}")
    return names if isinstance(names, pa.ChunkedArray) else pa.chunked_array([names])
