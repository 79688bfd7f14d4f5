"""Refuses an import before anything is written: if it would lose rows, mix symbols, or ignore an option."""

import numpy as np
import pyarrow as pa

from quorum.archive.import_report import CONFLICT, ImportReport
from quorum.archive.layout import MARKET_KINDS, TEXT_KINDS
from quorum.connectors.external_data import printable, utc
from quorum.display.idle_options import unused_notes
from quorum.importers.files.bar_ranges import MIXED_UP
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.origins import Origin, difference
from quorum.importers.files.previous_imports import PreviousImports
from quorum.importers.files.settings import ImportSettings, idle_options
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.currencies import currency_of, is_coin, is_same_money
from quorum.schemas.errors import ArchiveError

SAME_PRICE = 0.005
"""Relative difference up to which two closes may be those of one instrument, as two vendors report it."""
MAX_DIFFERING = 0.01
"""Share of the bars that two files may disagree on, besides one, such as the last bar of the older download."""
MANY_REPEATS = 0.2
"""Share of repeated ids from which a column of symbols or times has probably been overlooked."""
USE_RAW_CLOSE = "use the raw close (`Close` beside `Adj Close`), or adjust all four prices"
ANY_SYMBOL = ", or use --symbol '*' if they mean the same"


_COMPARED = ["key", "occurred_at", "close"]


class Vetting:
    """Checks each file of an import before anything is written. Its methods raise ArchiveError to refuse the import."""

    def __init__(self, settings: ImportSettings, previous: PreviousImports) -> None:
        """Start without sources."""
        self._settings = settings
        self._previous = previous
        self._used: set[str] = set()
        self._reports: list[ImportReport] = []
        self._named: dict[str, ImportReport] = {}
        """The first source of each instrument that names its symbol."""
        self._origins: dict[str, Origin] = {}
        """The latest source of each instrument."""
        self._keys: set[str] = set()
        self._bars: list[tuple[ImportReport, set[str], pa.Table]] = []

    def add(self, batch: ImportBatch) -> None:
        """Check one file's validated rows.

        Raises ArchiveError if too many were dropped, or they conflict with an earlier file's.
        """
        report = batch.report
        table = batch.table
        check_source(report, self._settings)
        if _names_its_symbol(report, self._settings):
            first = self._named.setdefault(report.keys[0], report)
            if first.symbol != report.symbol:
                raise _mixed(
                    report,
                    report.keys[0],
                    f"is of {report.symbol}, but {first.source} is of {first.symbol}",
                    ANY_SYMBOL,
                )
        if report.kind in MARKET_KINDS and len(report.keys) == 1 and table.num_rows:
            self._check_origin(batch)
        self._used |= batch.used
        self._reports.append(report)
        if report.kind == "bars" and table.num_rows:
            own = table.select(_COMPARED)
            for other, keys, closes in () if self._keys.isdisjoint(report.keys) else self._bars:
                if not keys.isdisjoint(report.keys) and _are_comparable(report, other):
                    _check_same(report, own, other.source, closes)
            self._keys.update(report.keys)
            self._bars.append((report, set(report.keys), own))

    def _check_origin(self, batch: ImportBatch) -> None:
        """Raise ArchiveError if a file would join the instrument of another, although they seem to be of two."""
        (key,) = batch.report.keys
        earlier = self._origins.get(key)
        own = self._origins[key] = Origin.of(batch)
        if earlier and self._settings.symbol == "*":
            batch.used.add("symbol")
        elif earlier and not self._settings.symbol and (how := difference(own, earlier, self._settings)):
            raise _mixed(batch.report, key, how, ANY_SYMBOL)

    def finish(self) -> list[str]:
        """Run the checks that need all files, and return a sentence for each option that went unused.

        Raises ArchiveError if the user counts on such an option, or bars contradict archived ones.
        """
        idle = idle_options(self._settings, self._used, self._reports) if self._reports else []
        notes = unused_notes(idle, ArchiveError)
        staying = self._previous.bars_besides([report for report, _, _ in self._bars])
        for report, keys, own in self._bars:
            for earlier in staying:
                if _are_comparable(report, earlier) and not keys.isdisjoint(earlier.keys):
                    for table in self._previous.tables(earlier):
                        _check_same(report, own, f"the archive's {earlier.source}", table.select(_COMPARED))
        return notes


def check_source(report: ImportReport, settings: ImportSettings) -> None:
    """Raise ArchiveError if a source has lost too many rows, or is stored under the name of another currency."""
    _check_losses(report, settings.max_lost_pct)
    if _names_its_symbol(report, settings):
        _check_currency(report)


def _names_its_symbol(report: ImportReport, settings: ImportSettings) -> bool:
    return bool(report.symbol) and len(report.keys) == 1 and not settings.symbol


def _check_losses(report: ImportReport, max_lost_pct: float) -> None:
    losses = report.losses
    wanted = report.rows_read + report.copies - report.rows_outside
    lost = sum(each.rows for each in losses.values())
    if 100 * lost > max_lost_pct * wanted:
        reason, most = max(losses.items(), key=lambda item: item[1].rows)
        allow = f", or accept the loss with --max-lost-pct {-(-100 * lost // wanted)}" if report.rows_kept else ""
        remedy = "correct the file or the options"
        loss = "invalid"
        if reason == MIXED_UP:
            loss = "mixed_up"
            remedy = USE_RAW_CLOSE
            allow = ""  # what would remain is no history of prices
        elif reason == CONFLICT and most.rows < MANY_REPEATS * wanted:
            loss = "conflict"
            remedy = "remove the wrong rows"
        elif reason == CONFLICT:
            loss = "many_conflicts"
            fields = ("name", "symbol") if report.kind == "series" else ("symbol", "time_of_day")
            remedy = f"name what tells them apart with {' or '.join(f'--map {field}=COLUMN' for field in fields)}"
        problem = (
            f"{printable(report.source)}: {lost:,} of {wanted:,} rows would be lost, {most.rows:,} of them for one"
            f" reason: {reason} ({most.example})"
        )
        message = f"{problem}; nothing was written, so {remedy}{allow}"
        raise ArchiveError(message, code="rows_lost", problem=problem, loss=loss, lost=lost, rows=wanted)


def _check_currency(report: ImportReport) -> None:
    """Raise ArchiveError if the file's own symbol shows another currency than the name under which it is stored."""
    own = currency_of(report.symbol)
    stored = currency_of(report.keys[0])
    if report.kind not in TEXT_KINDS and own and stored and not is_same_money(own, stored):
        raise ArchiveError(
            f"{printable(report.source)}: {report.symbol} is quoted in {own}, but {report.keys[0]} in {stored}; nothing"
            f" was written, so correct --instrument, or confirm it with --symbol {report.symbol}"
        )


def _are_comparable(one: ImportReport, other: ImportReport) -> bool:
    """Return whether two sources have closes of the same times. A session does not end at midnight UTC."""
    if (one.interval_ns < NS_PER_DAY) != (other.interval_ns < NS_PER_DAY) and not is_coin(one.keys[0]):
        return False
    return one.first <= other.last and other.first <= one.last


def _check_same(report: ImportReport, own: pa.Table, source: str, other: pa.Table) -> None:
    """Raise ArchiveError if the bars that close at the same time show two different instruments."""
    both = own.join(other.cast(own.schema), _COMPARED[:2], join_type="inner", right_suffix="2", use_threads=False)
    differing = both.filter(~np.isclose(both["close"].to_numpy(), both["close2"].to_numpy(), rtol=SAME_PRICE, atol=0))
    if len(differing) > 1 + MAX_DIFFERING * len(both):
        key, at, here, there = differing.sort_by("occurred_at").slice(0, 1).to_pylist()[0].values()
        raise _mixed(report, key, f"closes at {here:g} at {utc(at)}, but {source} at {there:g}")


def _mixed(report: ImportReport, key: str, how: str, otherwise: str = "") -> ArchiveError:
    remedy = "--instrument '{file}/USD@venue' names each after its file"
    if report.kind in TEXT_KINDS:
        remedy = "leave out --key"
    return ArchiveError(
        f"{printable(f'{report.source} {how}')}, and both would be stored as {key}; nothing was written, so"
        f" give each its own name ({remedy}){otherwise}"
    )
