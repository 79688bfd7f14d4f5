"""QuantConnect LEAN data files: zipped CSV without a header, `TYPE/MARKET/RESOLUTION/SYMBOL/DATE_KIND.zip`.

The file name contains the day, and the first column the milliseconds since midnight: New York time for equities, UTC
for crypto and for the futures in LEAN's samples. Equity prices are integers in units of 1/10,000.
"""

from __future__ import annotations

import io
import re
import zipfile
import zlib
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv as pa_csv
from msgspec.structs import replace

from quorum.connectors.files.unpacking import check_unpacked
from quorum.connectors.importers.batch import Batch
from quorum.connectors.importers.mapping import Picked
from quorum.connectors.importers.market import market_batch
from quorum.connectors.importers.raw import UNREADABLE, Progress, with_positions
from quorum.connectors.importers.report import SUSPICIOUS, Report, printable
from quorum.connectors.importers.settings import Settings
from quorum.connectors.importers.values import times
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS
from quorum.schemas.errors import ArchiveError

_NAME = re.compile(r"(?P<day>\d{8})_(?P<kind>trade|quote)\.zip")
_EXPIRY = re.compile(r"_(?P<expiry>\d{6,8})\.csv$")
_ZONES = {"equity": "America/New_York", "crypto": "UTC", "future": "UTC"}
_EQUITY_SCALE = 10_000
_DAY_MS = 86_400_000
_FLAGS = "exchange condition suspicious"
_LAYOUTS = {
    ("tick", "trade"): ("trades", f"ms price size {_FLAGS}"),
    ("tick", "quote"): ("quotes", f"ms bid bid_size ask ask_size {_FLAGS}"),
    ("minute", "trade"): ("bars", "ms open high low close volume"),
    ("minute", "quote"): ("quotes", "ms bid_open bid_high bid_low bid bid_size ask_open ask_high ask_low ask ask_size"),
}
"""Kind of row and columns of a file, by resolution and by the kind in its name."""
_PRICES = ("price", "bid", "ask", "open", "high", "low", "close")
_WORDS = ("exchange", "condition")


def is_lean(path: Path) -> bool:
    """Return whether a file is a LEAN file, judging by its name."""
    return _NAME.fullmatch(path.name) is not None


def read_lean(path: Path, settings: Settings, report: Report, progress: Progress) -> Iterator[Batch]:
    """Yield one batch per CSV in the zip; futures have one CSV per contract. Raises ArchiveError."""
    found = _NAME.fullmatch(path.name)
    parts = path.resolve().parts
    if not found or len(parts) < 5 or parts[-5] not in _ZONES or parts[-3] not in ("tick", "minute"):  # noqa: PLR2004
        raise ArchiveError(
            f"not a LEAN path; expected {'|'.join(_ZONES)}/MARKET/tick|minute/SYMBOL/DAY_trade|quote.zip"
        )
    security, resolution = parts[-5], parts[-3]
    try:
        midnight = datetime.strptime(found["day"], "%Y%m%d")  # noqa: DTZ007 - local time; its zone is applied below
    except ValueError:
        raise ArchiveError(f"{found['day']} is not a date") from None
    members = _members(path)
    progress(path.stat().st_size)
    (report.kind, fields), zone = _LAYOUTS[resolution, found["kind"]], settings.tz or _ZONES[security]
    for (name, data), instrument in zip(members.items(), _instruments(list(members), settings), strict=True):
        own = replace(settings, instrument=instrument, tz=zone, interval_ns=NS_PER_MIN, time_is="open")
        batch = Batch(own, report if len(members) == 1 else report.sibling(f"{path.name}:{printable(name)}"))
        table = _table(name, data, fields.split())
        picked = _picked(_unflagged(table, batch) if resolution == "tick" else table, midnight, security)
        if (resolution, batch.kind) == ("minute", "quotes"):  # the last quote is known once its minute is over
            batch.note("only the last quote of each minute is kept, because archives store quotes, not bars of quotes")
            picked["number"] = times(picked["ts"], "auto", zone)
            picked["ts"] = pc.add(picked["number"], NS_PER_MIN).cast(pa.timestamp("ns", "UTC"))
        market_batch(picked, batch).used = {"tz", "keep_suspicious"} if resolution == "tick" else {"tz"}
        batch.note(f"times without a zone are taken as {zone} (--tz)")
        yield batch


def _members(path: Path) -> dict[str, bytes]:
    try:
        with zipfile.ZipFile(path) as archive:
            check_unpacked(path, sum(member.file_size for member in archive.infolist()), path.stat().st_size)
            members = {name: archive.read(name) for name in sorted(archive.namelist()) if name.endswith(".csv")}
    except (*UNREADABLE, zipfile.BadZipFile, zlib.error, RuntimeError) as error:  # RuntimeError: encrypted
        raise ArchiveError(f"cannot be read as a zip: {error}") from None
    if not members:
        raise ArchiveError("contains no CSV; a LEAN zip has one per contract")
    return members


def _instruments(names: list[str], settings: Settings) -> list[str]:
    """Return the instrument of each CSV. `{expiry}` in the option is replaced by the contract's expiry."""
    expiries = [found["expiry"] if (found := _EXPIRY.search(name)) else "" for name in names]
    if "{expiry}" not in settings.instrument and len(names) > 1:
        raise ArchiveError(
            f"contains the contracts {', '.join(expiries)}; include {{expiry}} in --instrument,"
            " as in ES-{expiry}/USD@cme"
        )
    return [settings.instrument.replace("{expiry}", expiry) for expiry in expiries]


def _table(name: str, data: bytes, fields: list[str]) -> pa.Table:
    kinds = {field: pa.string() if field in _WORDS else pa.float64() for field in fields}
    try:
        table = pa_csv.read_csv(
            io.BytesIO(data),
            read_options=pa_csv.ReadOptions(column_names=fields, use_threads=False),
            convert_options=pa_csv.ConvertOptions(column_types=kinds, strings_can_be_null=False),
        )
    except pa.ArrowInvalid as error:
        raise ArchiveError(f"{name!r} is not of the form {','.join(fields)}: {printable(str(error))}") from None
    return with_positions(table)


def _unflagged(table: pa.Table, batch: Batch) -> pa.Table:
    """Drop ticks that the source flags as suspicious: they are far from the market, and may have been canceled."""
    flagged = pc.not_equal(table["suspicious"], 0.0)
    count = pc.sum(flagged).as_py()
    if not count or batch.settings.keep_suspicious:
        return table
    batch.report.drop(SUSPICIOUS, count, f"row {pc.index(flagged, value=True).as_py() + 1}")
    return table.filter(pc.invert(flagged))


def _picked(table: pa.Table, midnight: datetime, security: str) -> Picked:
    """Return the columns with true prices, and with local times in `ts`. Times outside the day become null."""
    scale, ms = float(_EQUITY_SCALE if security == "equity" else 1), table["ms"]
    picked = {name: pc.divide(table[name], scale) if name in _PRICES else table[name] for name in table.column_names}
    within = pc.and_(pc.greater_equal(ms, 0.0), pc.less(ms, float(_DAY_MS)))
    since_ns = pc.cast(pc.round(pc.multiply(pc.if_else(within, ms, None), float(NS_PER_MS))), pa.int64())
    return picked | {"ts": pc.add(pa.scalar(midnight, pa.timestamp("ns")), since_ns.cast(pa.duration("ns")))}
