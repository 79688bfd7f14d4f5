"""A batch: the rows of one kind from one source, on their way from a file into the archive."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from msgspec.structs import replace

from quorum.archive.column_checks import Ints, Mask
from quorum.archive.import_report import NAMED_BARS, ImportReport
from quorum.archive.instrument_definition import Facts
from quorum.connectors.external_data import printable, utc
from quorum.importers.files.column_names import plain
from quorum.importers.files.column_types import is_text, strings
from quorum.importers.files.raw_tables import NO_ROWS, ROW
from quorum.importers.files.reading import UNSTATED, Reading
from quorum.importers.files.settings import ImportSettings
from quorum.importers.files.vendors import UNKNOWN, Vendor
from quorum.importers.instruments.evidence import Clues
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.errors import ArchiveError

TIMES = ("occurred_at", "observed_at")
WRITTEN_SYMBOL = "#symbol"
"""Column of bars with the symbol as the source spells it, for messages."""
SKEW_WITNESSES = 10
GLITCH_NS = 10 * NS_PER_MS
MAX_FOUND_SKEW_MS = 60_000
"""No maintained clock is a minute off; a larger difference means that a unit or a time zone was misread."""


@dataclass
class ImportBatch:
    """The rows of one type, such as bars or trades, from one imported file, with the import's settings and findings."""

    settings: ImportSettings
    report: ImportReport
    table: pa.Table = field(default_factory=lambda: NO_ROWS)
    """The archive's columns and `#row`, with nulls for unreadable values."""
    received: bool = False
    """Whether the source has the time at which each row was received."""
    timed: bool = True
    """Whether the source has the time at which each event occurred. If not, the time of receipt is used."""
    numbered: bool = True
    """Whether the source numbers its rows. If not, `number` is null and derived from the time."""
    time_cells: pa.Table | None = None
    """`#row` and the cells with each row's time as the file has them, for messages."""
    headers: dict[str, str] = field(default_factory=dict)
    """What the file calls the column of each field."""
    has_symbols: bool = False
    """Whether the rows name their instruments. If not, the file's name does."""
    unreadable: dict[str, dict[int, str]] = field(default_factory=dict)
    """The cells that are no numbers, by field and row, for messages."""
    remarks: list[str] = field(default_factory=list)
    """The lines above and below the table."""
    scales: dict[str, float] = field(default_factory=dict)
    """What the header says that the values of a column count, such as 1,000 for a volume in thousands."""
    vendor: Vendor = UNKNOWN
    told: Facts = field(default_factory=dict)
    """What the file tells about all of its instruments."""
    clues: dict[str, Clues] = field(default_factory=dict)
    """All that the source tells about each instrument."""
    zone: str = ""
    """The zone that times without one were given; empty if all have their own, or are dates."""
    is_zone_assumed: bool = False
    """Whether nothing shows that zone; see `ImportSettings.may_assume_utc`."""
    used: set[str] = field(default_factory=set)
    """Fields of `ImportSettings` that the reader had a use for, or found true; see `idle_options`."""
    reading: Reading = field(init=False)
    """What the user has stated, and what has been proposed so far for the rest."""
    is_reshaped: bool = False
    """Whether the file's columns have become rows, so that no option can name the table's columns."""
    _proposed: set[str] = field(default_factory=set, init=False)

    def __post_init__(self) -> None:
        """Begin with the reading that the user has stated."""
        self.reading = self.settings

    def propose(self, **options: object) -> None:
        """Complete the reading by guesses, except where the user has stated it.

        An option applies to the whole file. It stays out of the reading if two columns get different guesses, or if
        one guess is the default, by which the caller says that no value of the option would read the file alike.
        """
        for name, guess in options.items():
            default = getattr(UNSTATED, name)
            if getattr(self.settings, name) == default:
                is_contradicted = name in self._proposed and getattr(self.reading, name) != guess
                self.reading = replace(self.reading, **{name: default if is_contradicted else guess})
                self._proposed.add(name)

    def propose_mapping(self, named: Mapping[str, str]) -> None:
        """Complete the reading by the file's column for each field. One called like its field needs no option."""
        renamed = {ours: name for ours, name in named.items() if plain(name) != ours and name.isprintable()}
        self.reading = replace(self.reading, mapping=renamed | self.reading.mapping)

    def leave_out(self, columns: Mapping[str, pa.ChunkedArray]) -> None:
        """Name in the report the file's columns that are not stored, unless they are empty."""
        self.report.left_out += [printable(name) for name, cells in columns.items() if cells.null_count < len(cells)]

    def for_trial(self) -> ImportBatch:
        """Return a batch with the same options, in which reading a column leaves no trace in this one."""
        return ImportBatch(self.settings, self.report.sibling(""), vendor=self.vendor)

    @property
    def kind(self) -> str:
        """The type of the rows, such as `bars`, `trades` or `news`."""
        return self.report.kind

    def note(self, text: str) -> None:
        """Add an assumption, a truncation or skipped data to the report."""
        self.report.notes.append(text)

    def drop(self, faults: Iterable[tuple[str, str, Mask]]) -> None:
        """Drop and count rows. A fault is a column, a reason and a mask; a row with several counts under the first."""
        table = self.table
        bad = np.zeros(self.table.num_rows, np.bool_)
        for name, reason, mask in faults:
            new = np.flatnonzero(mask & ~bad)
            if len(new):
                examples = self.examples(new, partial(self._value, name))
                self.report.drop(f"{name} {reason}", len(new), *examples)
                bad |= mask
        self.table = table.filter(pa.array(~bad)) if bad.any() else table

    def examples(self, places: Ints, describe: Callable[[int], str]) -> list[str]:
        """Name the first of the rows at these places of the table, or the first few bars, and `describe` each."""
        if self.kind != "bars":
            return [f"{self.report.place_of(self.table[ROW][places[0]].as_py())}: {describe(places[0])}"]
        named = [f"{self._bar_name(at)}: {describe(at)}" for at in places[:NAMED_BARS]]
        return [*named, f"and {len(places) - NAMED_BARS:,} more"] if len(places) > NAMED_BARS else named

    def quoted_time(self, row: int) -> str:
        """Return a row's time as the source has it, in quotes."""
        return repr(" ".join(strings(cell)[0].as_py() or "" for cell in self._time_cells(row)))

    def _time_cells(self, row: int) -> list[pa.ChunkedArray]:
        """Return the cells with a row's time as the source has them, each as a column of one value."""
        cells = self.time_cells
        if cells is None:
            return []
        return list(cells.filter(pc.equal(cells[ROW], row)).drop_columns(ROW).slice(0, 1).columns)

    def _value(self, name: str, at: int) -> str:
        if cell := self.unreadable.get(name, {}).get(self.table[ROW][at].as_py()):
            return f"{self.headers.get(name, name)} {cell!r}"
        value = self.table[name][at].as_py()
        return f"no {name}" if value is None and self.kind == "bars" else f"{name} {value!r}"

    def _bar_name(self, at: int) -> str:
        """Return the symbol and the date of the bar at a place of the table, and its place in the user's file."""
        bar = self.table.slice(at, 1)
        row = bar[ROW][0].as_py()
        name = strings(bar[WRITTEN_SYMBOL if WRITTEN_SYMBOL in bar.column_names else "key"])[0].as_py()
        name = str(name).removesuffix("@file")  # the venue of data that names none
        if bar["occurred_at"][0].is_valid:
            name = f"{name} on {_label(self._time_cells(row), bar['number'][0].as_py())}"
        return f"{name}, {self.report.place_of(row)}" if self.settings.is_own_file else name


def _label(cells: list[pa.ChunkedArray], opened_at: int) -> str:
    """Return a bar's time as its source labels it. If the label is a number, return when the bar opened, in UTC."""
    if cells and pa.types.is_temporal(cells[0].type):
        return str(cells[0].cast(pa.string())[0])[: len("2024-01-31 09:30:00")].removesuffix(" 00:00:00")
    if cells and is_text(cells[0].type) and not cells[0][0].as_py().replace(".", "", 1).isdigit():
        return " ".join(strings(cell)[0].as_py() or "" for cell in cells)
    return utc(opened_at).removesuffix("T00:00:00Z")


def set_column(table: pa.Table, name: str, column: object) -> pa.Table:
    """Replace a column, or append it."""
    place = table.schema.get_field_index(name)
    return table.set_column(place, name, column) if place >= 0 else table.append_column(name, column)


def latencies_ns(batch: ImportBatch) -> np.ndarray:
    """Return observed_at - occurred_at of the rows that have both. It may be negative."""
    if not (batch.received and batch.timed):
        return np.empty(0, np.int64)
    both = pc.subtract(batch.table["observed_at"], batch.table["occurred_at"])
    known: np.ndarray = pc.drop_null(both).to_numpy()
    return known


def clock_skew_ms(latencies: list[np.ndarray]) -> int:
    """Return how far the recorder's clock was behind, in ms rounded up: the correction that makes the lowest latency
    zero.

    A message cannot arrive before it was sent, so the lowest latency is a lower bound of the skew. To ignore a single
    glitch, the tenth lowest latency is used if the lowest is more than 10 ms below it. Raises ArchiveError if the skew
    exceeds one minute.
    """
    known = np.concatenate(latencies) if latencies else np.empty(0, np.int64)
    if not len(known):
        return 0
    witnesses = np.sort(np.partition(known, min(SKEW_WITNESSES, len(known)) - 1)[:SKEW_WITNESSES])
    least = witnesses[0] if witnesses[-1] - witnesses[0] <= GLITCH_NS else witnesses[-1]
    skew_ms = max(0, -int(least // NS_PER_MS))
    if skew_ms > MAX_FOUND_SKEW_MS:
        problem = f"receive times are {skew_ms / 1_000:,.0f} s before the events, which no clock error explains"
        message = f"{problem}; check --tz, or set --clock-skew"
        raise ArchiveError(message, code="clock_skew", problem=problem, skew_ms=skew_ms)
    return skew_ms


def shifted(batch: ImportBatch, skew_ms: int) -> ImportBatch:
    """Return the batch with its receive times corrected by `skew_ms`, and note it in the report.

    If the source has no event times, events occurred when they were received, so both times move.
    """
    if not batch.received or not skew_ms:
        return batch
    for name in TIMES[1:] if batch.timed else TIMES:
        batch.table = set_column(batch.table, name, pc.add(batch.table[name], skew_ms * NS_PER_MS))
    batch.report.clock_skew_ms = skew_ms
    batch.propose(clock_skew_ms=skew_ms)
    return batch
