"""Reads the folder of a run: its book, log and prices.

A log of a million lines is scanned as bytes, and only lines of the requested types or ids are
decoded. Values are not validated again, because Quorum wrote the log.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import reduce
from itertools import chain, pairwise
from operator import or_
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import msgspec

from quorum.files.size_limits import file_lines
from quorum.files.untrusted_paths import check_plain
from quorum.runs.atomic_folder import PARTIAL, with_subfolders
from quorum.runs.log import DECISION_INPUTS, JOURNAL, SUMS, FileLog, LogMode
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, decode_book
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError
from quorum.schemas.migrations.runs import equity_column

if TYPE_CHECKING:
    import pyarrow as pa

    from quorum.market.frame import Floats, Ints

Prices = dict[str, tuple["Ints", "Floats"]]
"""Times (ns, ascending) and prices by instrument."""

BOOK = "book.json"
"""The file that identifies a folder as a run."""
REPLAYED = "replay.json"
"""The inputs of the run; see `runs.replay_inputs`."""
SOFTWARE = "software.json"
"""The code that made a backtest; see `replay.provenance`."""
UNJOURNALED = "unjournaled.json"
"""The inputs that the journal of an exported session lacks; see `runs.unjournaled`."""
LOG = "log"
SUMMARY = "summary.json"
"""Only written when a run completes."""
FAILED = "failed"
"""Subfolder for the log of a failed run, if the folder already has a completed run."""
TRIPS = "round_trips.csv"
WEIGHTS = "weights.csv"
REPORT = "report.html"
EARNINGS = "earnings.json"
"""Added by `quorum explain --voters`."""
FIGURES = (SUMMARY, "trades.csv", TRIPS, "equity.parquet", "prices.parquet", WEIGHTS, REPORT, EARNINGS)
"""Files that are computed from a completed run."""
_LOG_FILES = (f"{LOG}/{SUMS}", *(f"{LOG}/{topic}.jsonl" for topic in sorted({*FileLog.topics, *DECISION_INPUTS})))
RUN_FILES = with_subfolders((BOOK, REPLAYED, SOFTWARE, UNJOURNALED, *_LOG_FILES, *FIGURES), FAILED, PARTIAL)
"""Every file that a run may write into its folder."""

_TYPE = b'{"type":"'


def open_run(folder: Path) -> RunDir:
    """Return the run in a folder. Raises ArchiveError if there is none."""
    if not (folder / BOOK).is_file():
        raise not_a_run(folder)
    return RunDir(folder)


def not_a_run(folder: Path) -> ArchiveError:
    """Return the error for a path that is no run, with what was probably meant."""
    if not folder.exists():
        reason = f"no such folder in {Path.cwd()}"
    elif folder.suffix in (".yaml", ".yml"):
        reason = f"`quorum replay {folder}` backtests this book, and prints the folder of its run"
    elif (folder.parent / BOOK).is_file():
        reason = f"it is a part of one; name {folder.parent}"
    elif runs := sorted(each.parent for each in folder.glob(f"*/{BOOK}")):
        reason = f"name one of the runs in it, such as {runs[0]}"
    else:
        reason = f"{BOOK} is missing"
    return ArchiveError(f"{folder}: is not the folder of a run: {reason}")


def newest_run(out: Path) -> Path:
    """Return the folder of the run that `new_run` has just written for `out`: that folder, or `out/partial`."""
    return out / PARTIAL if (out / PARTIAL / BOOK).is_file() else out


class RunDir:
    """The files of one run. Methods raise ArchiveError, with the path, if a file is missing or cannot be read."""

    def __init__(self, root: Path, *, is_trusted: bool = False, written: FileLog | None = None) -> None:
        """Open a run. `is_trusted`: this program has just written the folder, which may then contain links.

        With the `written` log, no file is searched for types of events that it does not contain.
        """
        if not is_trusted:
            check_plain(root)
        self.root = root
        self._written = written

    def book(self) -> Book:
        """Return the book that the run traded."""
        path = self.root / BOOK
        try:
            return decode_book(path.read_bytes())
        except (OSError, *UNREADABLE) as error:
            raise ArchiveError(f"{path}: not a valid book: {error}") from None

    def log_mode(self) -> LogMode:
        """Return how much the run logged, judging by the log's files.

        A full log with missing files still counts as full.
        """
        names = {path.stem for path in (self.root / "log").glob("*.jsonl")}
        if not names:
            return "none"
        return "full" if JOURNAL in names or not names.issuperset(DECISION_INPUTS) else "decisions"

    def events[E: Event](self, topic: str, *types: type[E]) -> Iterator[E]:
        """Return the events of these types in `log/TOPIC.jsonl`, in order; none if there is no such file.

        A log of decisions has no journal. Its inputs are read instead, one topic after the other.
        """
        if self._written and self._written.types.isdisjoint(types):
            return iter(())
        heads = line_heads(types)
        return self._decoded(topic, types, (line for line in self._lines(topic) if line.startswith(heads)))

    def pick[E: Event](self, topic: str, ids: Collection[str], *types: type[E]) -> dict[str, E]:
        """Return the events of these types whose id is in `ids`, by id. Of a repeated id, the first counts."""
        heads = line_heads(types)
        starts = [head + msgspec.json.encode(id)[1:] for head in heads for id in ids]
        width = min(map(len, starts), default=0)
        wanted = set(ids)
        likely = {start[:width] for start in starts}
        lines = (line for line in self._lines(topic) if line[:width] in likely and line.startswith(heads))
        found: dict[str, E] = {}
        for event in self._decoded(topic, types, lines) if wanted else ():
            if event.id in wanted:
                found.setdefault(event.id, event)
        return found

    def holding[E: Event](self, topic: str, marks: Collection[bytes], *types: type[E]) -> Iterator[E]:
        """Return a topic's events of these types whose JSON line contains any of the byte strings in `marks`."""
        heads = line_heads(types)
        lines = (line for line in self._lines(topic) if line.startswith(heads) and any(mark in line for mark in marks))
        return self._decoded(topic, types, lines)

    def counts(self, topic: str) -> dict[str, int]:
        """Return the number of events in a topic, by type."""
        counts = Counter(
            line[len(_TYPE) : line.find(b'"', len(_TYPE))].decode(errors="replace") for line in self._lines(topic)
        )
        return dict(sorted(counts.items()))

    @contextmanager
    def _table(self, name: str, what: str, columns: list[str] | None, coded: Sequence[str] = ()) -> Iterator[pa.Table]:
        import pyarrow as pa  # noqa: PLC0415 - the server lists runs before it imports pyarrow and numpy

        from quorum.archive.parquet import read_parquet  # noqa: PLC0415

        path = self.root / name
        try:
            yield read_parquet(path.read_bytes(), path, columns, coded)
        except (OSError, KeyError, TypeError, ValueError, pa.ArrowException) as error:
            raise ArchiveError(f"{path}: not a valid {what} file: {error}") from None

    def curve(self, column: str) -> tuple[Ints, Floats]:
        """Return the times of the equity curve, in ns, and the values of one column of `equity.parquet`."""
        with self._table("equity.parquet", "equity", ["time", column]) as table:
            if not len(table):
                raise ValueError("it has no rows")
            return table["time"].to_numpy().astype("int64"), table[column].to_numpy().astype("float64")

    def drawdowns(self) -> tuple[Floats, Floats]:
        """Return the drawdown at each point of the equity curve, and the deepest since the point before, in percent."""
        with self._table("equity.parquet", "equity", None) as table:
            names = "drawdown_pct", equity_column("deepest_pct", table.column_names)
            at_points, deepest = (table[name].to_numpy().astype("float64") for name in names)
            return at_points, deepest

    def prices(self) -> Prices:
        """Return each instrument's times and prices: the last price in each sampling interval of the equity curve."""
        import numpy as np  # noqa: PLC0415

        with self._table("prices.parquet", "price", ["instrument", "time", "price"], ["instrument"]) as table:
            names = table["instrument"].dictionary_encode().combine_chunks()
            codes = names.indices.to_numpy()
            times = table["time"].to_numpy()
            values = table["price"].to_numpy()
        if ((codes[1:] < codes[:-1]) | ((codes[1:] == codes[:-1]) & (times[1:] < times[:-1]))).any():
            order = np.lexsort((times, codes))
            codes = codes[order]
            times = times[order]
            values = values[order]
        spans = pairwise(codes.searchsorted(np.arange(len(names.dictionary) + 1, dtype=codes.dtype)))
        return {
            name: (times[lo:hi], values[lo:hi])
            for name, (lo, hi) in sorted(zip(names.dictionary.to_pylist(), spans, strict=True))
            if lo < hi
        }

    def _lines(self, topic: str) -> Iterator[bytes]:
        return chain.from_iterable(map(file_lines, self._files(topic)))

    def _files(self, topic: str) -> Iterator[Path]:
        if not (self.root / "log").is_dir():
            raise ArchiveError(f"{self.root}: not the folder of a run: it has no log/ folder")
        for name in DECISION_INPUTS if topic == JOURNAL and self.log_mode() == "decisions" else (topic,):
            path = self.root / "log" / f"{name}.jsonl"
            if path.exists():
                yield path

    def _decoded[S: msgspec.Struct](
        self, topic: str, types: tuple[type[S], ...], lines: Iterable[bytes]
    ) -> Iterator[S]:
        decoder = cast("msgspec.json.Decoder[S]", msgspec.json.Decoder(cast("Any", reduce(or_, types))))
        try:
            yield from map(decoder.decode, lines)
        except UNREADABLE as error:
            path = self.root / "log" / f"{topic}.jsonl"
            raise ArchiveError(f"{path}: contains an invalid event ({error}); the file may be truncated") from None


def line_heads(types: Sequence[type[Event]]) -> tuple[bytes, ...]:
    """Return the first bytes of lines with events of these types."""
    return tuple(_TYPE + cls.__name__.encode() + b'","id":"' for cls in types)
