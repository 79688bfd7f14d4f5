"""Sums up the rows that a backtest reads, and finds out later whether an archive still has the same ones.

A digest is the sum of a 64-bit hash of each row, so it does not depend on files, batches or order. It notices changes,
and is no signature: hashing every tick with SHA-256 would take as long as replaying it.
"""

from collections import Counter
from collections.abc import Collection, Generator, Iterable
from contextlib import closing
from hashlib import blake2b
from itertools import takewhile
from zlib import crc32

import numpy as np
import numpy.typing as npt
from msgspec.structs import replace

from quorum.archive.layout import MARKET_KINDS, TEXT_KINDS
from quorum.archive.reader.archive import Archive, archived_inputs
from quorum.archive.reader.listing import ALWAYS
from quorum.archive.rows_read import Covered, InputRows, RowsRead
from quorum.market.frame import Floats, Frame, Ints
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.codec import encode
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.corporate_actions import DELISTINGS, CorporateActionTaken
from quorum.schemas.topics import TOPIC_OF

Hashes = npt.NDArray[np.uint64]
BLOCK_ROWS = 8_192
"""Number of rows that are hashed together. For more, each array would need fresh pages of memory."""
MOST_NAMED = 3
"""Number of changes that an error's sentence names. Its facts have all."""
_FACTORS = np.array([int.from_bytes(blake2b(bytes([n]), digest_size=8).digest()) | 1 for n in range(16)], np.uint64)
"""Odd numbers, one for each column, so that any change of a single value changes the row's hash."""


class ChangedRowsError(ArchiveError):
    """An archive no longer has the rows that a run read. The fact `changed` has the kind and the key of each change."""


class RowTally:
    """The number and the digests of the rows that have been read from an archive."""

    def __init__(self, archive: Archive) -> None:
        """Start without rows."""
        self._archive = archive
        self._price_sums = np.zeros(len(archive.instruments) * len(MARKET_KINDS), np.uint64)
        self._price_counts = np.zeros(len(self._price_sums), np.int64)
        """Both have an item for each kind of row of each instrument."""
        self._sums = Counter[tuple[str, str]]()
        self._counts = Counter[tuple[str, str]]()
        """Both are by kind and key, for all other rows."""
        self._prices_from, self._prices_until = reversed(ALWAYS)
        self._inputs_from, self._inputs_until = reversed(ALWAYS)
        self._delisted_at = 0

    def add_prices(self, frame: Frame) -> None:
        """Count the next bars, trades and quotes."""
        if not len(frame):
            return
        self._prices_from = min(self._prices_from, frame.observed_at.item(0))
        self._prices_until = frame.observed_at.item(-1) + 1

        places = frame.instrument * len(MARKET_KINDS) + frame.kind
        self._price_counts += np.bincount(places, minlength=len(self._price_counts))
        whole_numbers = [frame.number, frame.occurred_at, frame.observed_at]
        if frame.depth is not None:
            whole_numbers.append(np.fromiter(map(crc32, frame.depth), np.int64, len(frame)))
        values = frame.values if frame.spreads is None else np.hstack([frame.values, frame.spreads])
        for lo in range(0, len(frame), BLOCK_ROWS):
            rows = slice(lo, lo + BLOCK_ROWS)
            hashes = _hashes(values[rows], *(column[rows] for column in whole_numbers))
            np.add.at(self._price_sums, places[rows], hashes)

    def counting(self, inputs: Generator[Event]) -> Generator[Event]:
        """Yield inputs, and count each when the next is asked for. A replay pulls one more than it uses."""
        with closing(inputs):
            for event in inputs:
                yield event
                self._add_input(event)

    def _add_input(self, event: Event) -> None:
        self._inputs_from = min(self._inputs_from, event.observed_at)
        self._inputs_until = event.observed_at + 1
        if type(event) is CorporateActionTaken:
            event = replace(event, id="")  # it names the imported file, which a longer one may replace
            if event.action in DELISTINGS:
                self._delisted_at = event.observed_at

        subject = TOPIC_OF[type(event)], event.key
        self._counts[subject] += 1
        self._sums[subject] += int.from_bytes(blake2b(encode(event), digest_size=8).digest())

    def read_prices(self, until_ns: int = ALWAYS[1]) -> None:
        """Read and count the archive's market data before a time. Raises ArchiveError."""
        for frame in self._archive.frames():
            self.add_prices(frame.cut(0, int(frame.observed_at.searchsorted(until_ns))))
            if frame.observed_at[-1] >= until_ns:
                break

    def read_inputs(self, until_ns: int) -> None:
        """Read and count the archive's texts, actions and other inputs before a time. Raises ArchiveError."""
        with closing(archived_inputs(self._archive)) as inputs:
            for event in takewhile(lambda event: event.observed_at < until_ns, inputs):
                self._add_input(event)

    def next_mark_at(self, mark_every_min: int) -> int:
        """Return the time until which a backtest goes on after the prices so far, in ns."""
        every = mark_every_min * NS_PER_MIN
        return -(-(self._prices_until - 1) // every) * every

    def result(self, series: Iterable[str], warm_from: int = 0) -> RowsRead:
        """Return what has been counted, with the values that the named series had by its end."""
        text_keys = tuple(sorted({key for kind, key in self._counts if kind in TEXT_KINDS}))
        covered = Covered(
            prices_from=min(self._prices_from, self._prices_until),
            prices_until=self._prices_until,
            inputs_from=min(self._inputs_from, self._prices_from),
            inputs_until=max(self._inputs_until, self._prices_until),
            warm_from=warm_from,
            text_keys=None if self._archive.names_text_keys else text_keys,
            ends_delisted=self._delisted_at + 1 == self._prices_until,
        )

        totals = {subject: (count, self._sums[subject]) for subject, count in self._counts.items()}
        for place in np.flatnonzero(self._price_counts).tolist():
            instrument, kind = divmod(place, len(MARKET_KINDS))
            subject = MARKET_KINDS[kind], self._archive.instruments[instrument]
            totals[subject] = self._price_counts.item(place), self._price_sums.item(place)
        for name in series:
            totals["series", name] = self._series_total(name, covered.inputs_until)
        return RowsRead(_by_kind(str(self._archive.root), totals), covered)

    def _series_total(self, name: str, until_ns: int) -> tuple[int, int]:
        published = self._archive.published.get(name)
        if published is None:
            return 0, 0
        times = published.observed_at, published.occurred_at, published.published_at
        hashes = _hashes(published.value[:, None], published.instrument, *times)[published.observed_at < until_ns]
        return len(hashes), int(hashes.sum())


def _hashes(values: Floats, *whole_numbers: Ints) -> Hashes:
    """Return a hash of each row of a table of floats and some columns beside it. Zeros add nothing."""
    # The last bits of a round price are all zero, and a product carries bits only upwards.
    hashes = np.zeros(len(values), np.uint64)
    for bits, factor in zip(values.view(np.uint64).T, _FACTORS, strict=False):
        folded = bits >> 32
        folded ^= bits
        folded *= factor
        hashes += folded
    for column, factor in zip(whole_numbers, _FACTORS[::-1], strict=False):
        hashes += column.view(np.uint64) * factor

    # Without this mixing, two rows could swap their values and keep their sum.
    hashes ^= hashes >> 29
    hashes *= _FACTORS[0]
    hashes ^= hashes >> 32
    return hashes


def _by_kind(path: str, totals: dict[tuple[str, str], tuple[int, int]]) -> tuple[InputRows, ...]:
    """Return an entry for each kind of row, given the number of rows and the sum of their hashes by kind and key."""
    rows = Counter[str]()
    digests: dict[str, dict[str, str]] = {}
    for (kind, key), (count, total) in sorted(totals.items()):
        rows[kind] += count
        digests.setdefault(kind, {})[key] = f"{total % 2**64:016x}"
    return tuple(InputRows(path, kind, rows[kind], digests[kind]) for kind in digests)


def rows_to_read(archive: Archive, mark_every_min: int, warm_from: int = 0) -> RowsRead:
    """Return the rows that a backtest would read, with all series, without running it. Raises ArchiveError."""
    tally = RowTally(archive)
    tally.read_prices()
    tally.read_inputs(tally.next_mark_at(mark_every_min) + 1)
    return tally.result(archive.published, warm_from)


def rows_now(archive: Archive, read: RowsRead, tally: RowTally | None = None) -> RowsRead:
    """Return what an archive has today in place of the rows that a run has read. Raises ArchiveError.

    The archive must have been opened with the run's book, period and `covered`. A caller that has read it already
    passes its `tally`.
    """
    if read.covered is None:
        return RowsRead(archive.file_digests())
    if tally is None:
        tally = RowTally(archive)
        tally.read_prices(read.covered.prices_until)
        tally.read_inputs(read.covered.inputs_until)
    return tally.result(key for kind, key in read.digests if kind == "series")


def change_between(read: RowsRead, now: RowsRead, kinds: Collection[str] = ()) -> ChangedRowsError | None:
    """Return the error that names which of a run's rows, or of those of some `kinds`, are others now; None if none."""
    differing = {subject for subject, _ in read.digests.items() ^ now.digests.items()}
    changed = sorted((kind, key) for kind, key in differing if kind in kinds or not kinds)
    if not changed:
        return None
    names = [f"{kind} of {key}" if key else f"files of {kind}" for kind, key in changed[:MOST_NAMED]]
    more = f" and {len(changed) - MOST_NAMED:,} more" if len(changed) > MOST_NAMED else ""
    return ChangedRowsError(f"it read other {', '.join(names)}{more}", changed=changed)
