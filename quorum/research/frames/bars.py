"""Checks a table of bars, once in a process, and tells which bar each of its rows has become."""

from functools import cached_property
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.calendars import ALWAYS
from quorum.archive.import_report import findings_in_words
from quorum.archive.reader.archive import open_archive
from quorum.books.deciding import session_ends_named
from quorum.books.fitting import fitted_to_inventory
from quorum.books.starter import book_yaml
from quorum.files.strict_yaml import parse_yaml
from quorum.importers.checks.inventory import Inventory
from quorum.importers.files.import_checks import USE_RAW_CLOSE
from quorum.importers.files.raw_tables import ROW
from quorum.importers.files.settings import ImportSettings, MissingOptionError
from quorum.importers.files.time_zones import ZONE_EXAMPLES, stated_times
from quorum.importers.frames import checked_bars
from quorum.importers.instruments.trading_hours import MOST_OUTSIDE
from quorum.market.calendar import SUNDAY, Calendar, calendars, weekday_of
from quorum.market.frame import Frame, Ints
from quorum.research.experiments.shared_data import archive_settings
from quorum.research.frames.storage import archive_of_bars, digest_of
from quorum.research.frames.tables import Labels
from quorum.runs.caveat import Caveat
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.book.origins import entries_of, with_origins
from quorum.schemas.book.strategy import DEFAULT_RULE
from quorum.schemas.errors import ArchiveError

REMEMBERED = 4
"""Number of tables whose import a process remembers. Each takes about 100 bytes a bar."""
_imports: dict[tuple[str, str, str], ImportedBars] = {}


def imported(table: pa.Table, instrument: str, prices: str = "") -> ImportedBars:
    """Import a table of bars into an archive, or reuse a recent import of the same table. Raises QuorumError.

    `instrument` names the bars, like the option of `quorum import --instrument`, and `prices` says whether they are
    adjusted, like `--define prices=`.
    """
    digest = digest_of(table)
    key = digest, instrument, prices
    found = _imports.pop(key, None)
    _imports[key] = found if found and found.folder.is_dir() else ImportedBars(table, digest, instrument, prices)
    if len(_imports) > REMEMBERED:
        del _imports[next(iter(_imports))]
    return _imports[key]


class ImportedBars:
    """An archive with the bars of one table.

    Attributes:
        labels: The time of each row of the table.
        clock: The zone that the import has found for times without one; empty if that is UTC, or they have their own.
        caveats: One for each kind of row that was dropped or repaired, and one if the labels are ambiguous.
    """

    def __init__(self, table: pa.Table, digest: str, instrument: str, prices: str) -> None:
        """Import the table."""
        naive = [x.name for x in table.schema if pa.types.is_timestamp(x.type) and not x.type.tz]
        timed = [x.name for x in table.schema if pa.types.is_timestamp(x.type)]
        sundays = [name for name in timed if _are_sundays(Labels.of(table[name]))]
        schema = pa.schema(x.with_type(pa.date32()) if x.name in sundays else x for x in table.schema)
        settings = ImportSettings(
            kind="bars",
            instrument=instrument,
            time_is="close" if sundays else "auto",
            may_assume_utc=bool(naive),
            is_own_file=False,
            define={"prices": prices} if prices else {},
        )
        try:
            checked = checked_bars(table.cast(schema), digest, settings)
        except ArchiveError as error:
            raise _for_frames(error) from None
        batch = checked.batch
        report = batch.report
        findings = findings_in_words("bars", report.losses, report.widened)
        if not report.rows_kept:
            raise ArchiveError("; ".join(["bars has no valid row", *findings]))
        self.folder = archive_of_bars(checked)
        self._origins = checked.origins
        self._inventory = Inventory(dict(sorted(checked.samples.items())), ())

        cells = pa.table(batch.time_cells)
        cells = cells.take(pc.index_in(np.arange(1, len(table) + 1), cells[ROW]))
        written = stated_times(dict(zip(cells.column_names, cells.columns, strict=True)), "ts", batch)
        labels = Labels.of(cells["ts"], written)
        self.clock = "" if labels.has_zone or batch.zone == "UTC" else batch.zone
        self.labels = labels.on_clock(self.clock)
        self._is_zone_assumed = batch.is_zone_assumed
        self.caveats = [Caveat("faulty_bars", each) for each in findings]
        if _are_sundays(labels):
            self.caveats.append(
                Caveat.of(
                    "sunday_labels",
                    "bars: the labels are Sundays, and were taken as the {which} days of their weeks",
                    "To leave no doubt, label each week by its Monday or its Friday",
                    which="last" if sundays else "first",
                )
            )
        self.interval_ns = report.interval_ns
        self._seen: dict[tuple[object, ...], tuple[np.ndarray, ...]] = {}

    @cached_property
    def book(self) -> dict[str, Any]:
        """The book that `quorum new` would write for the bars. The user has chosen nothing in it."""
        fitted = fitted_to_inventory(self._inventory, str(self.folder), ())
        written = parse_yaml(book_yaml("frame", fitted, "", "", file="book", rule=DEFAULT_RULE))
        return with_origins(written, assumed=entries_of(written))

    def require_zone(self, book: Book) -> None:
        """Raise ArchiveError if the times were only assumed to be UTC, and a book's trading hours make that matter."""
        if not self._is_zone_assumed or self.interval_ns >= NS_PER_DAY:
            return
        goes_by_session = bool(session_ends_named(book) or book.strategy.flat_before_close_min)
        is_decisive = any(
            goes_by_session or self._share_outside(instrument.id, calendar) > MOST_OUTSIDE
            for instrument, calendar in zip(book.instruments, calendars(book), strict=True)
            if calendar and instrument.calendar != ALWAYS
        )
        if is_decisive or book.risk.hours:
            problem = "bars: its times have no zone, which decides where they lie in the market's sessions"
            raise _for_frames(MissingOptionError(problem, "tz", ZONE_EXAMPLES))

    def _share_outside(self, instrument: str, calendar: Calendar) -> float:
        """Return the share of an instrument's bars that lie outside a calendar's sessions."""
        origins = self._origins.drop_null()
        opens = origins.filter(pc.equal(origins["key"], instrument))["number"].to_numpy()
        lengths = np.full(len(opens), self.interval_ns)
        first, last = calendar.trading_span(opens, opens + lengths, lengths)
        return np.count_nonzero(first >= last) / max(len(opens), 1)

    def seen_by(self, book: Book) -> tuple[np.ndarray, ...]:
        """Return five arrays that describe the imported bars as a book reads them, in the order of the table.

        They are the bar's row in the table, its instrument's index in the book, its opening and closing time by the
        trading calendar in ns, and its closing price.
        """
        if (key := archive_settings(book)) not in self._seen:
            source = open_archive(self.folder, book)
            frame = Frame.joined(source.frames(), source.instruments)
            rows, bars = self._rows_and_bars(frame)
            columns = frame.instrument, frame.number, frame.observed_at, frame.values[:, 3]
            self._seen = {key: (rows, *(column[bars] for column in columns))}
        return self._seen[key]

    def _rows_and_bars(self, frame: Frame) -> tuple[Ints, Ints]:
        """Return the table's rows that have become bars of the frame, in order, and the index of each one's bar."""
        origins = self._origins.drop_null()
        numbers = origins["number"].to_numpy()
        places = pc.index_in(origins["key"], pa.array(frame.instruments)).fill_null(-1).to_numpy()

        # An instrument and an opening time identify a bar. The extra column is for the instruments that the book lacks.
        opens = np.unique(numbers)
        bar_at = np.full((len(opens), len(frame.instruments) + 1), -1)
        bar_at[opens.searchsorted(frame.number), frame.instrument] = np.arange(len(frame))
        bars = bar_at[opens.searchsorted(numbers), places]

        rows = origins[ROW].to_numpy()[bars >= 0] - 1
        order = rows.argsort(kind="stable")
        return rows[order], bars[bars >= 0][order]


def _for_frames(error: ArchiveError) -> ArchiveError:
    """Return an importer's error with a remedy that suits a data frame, and not a file."""
    match error.code, error.facts:
        case "rows_lost", {"loss": "mixed_up"}:
            remedy = f"nothing was written, so {USE_RAW_CLOSE}"
        case "rows_lost", {"loss": "conflict" | "many_conflicts"}:
            remedy = "nothing was written, so remove the wrong rows"
        case "rows_lost", _:
            remedy = "nothing was written, so correct or remove those rows"
        case "missing_column", {"column": "ts" | "time_of_day"}:
            remedy = "give it an index of times"
        case "missing_column", {"column": column}:
            remedy = f"call one column `{column}`"
        case "missing_option", {"option": "interval" | "time-format"}:
            remedy = "give it an index of evenly spaced times"
        case "missing_option", {"option": "tz"}:
            remedy = "give it an index of times with their zone"
        case "missing_option", {"option": "instrument"}:
            remedy = "call each by its pair, such as EUR/USD for what a euro costs in dollars"
        case _:
            return error
    place = f"{error.facts['path']}: " if "path" in error.facts else ""
    return error.reworded(f"{place}{error.problem}; {remedy}")


def _are_sundays(labels: Labels) -> bool:
    """Return whether these are weeks as `resample("W")` labels them. Files use a Sunday for the week after it."""
    days = labels.local // NS_PER_DAY
    return labels.are_dates and bool((weekday_of(days) == SUNDAY).all() and np.diff(days).any())
