"""Keeps the newest number of each series from outside that a strategy reads. See docs/data.md."""

from collections.abc import Iterable, Iterator, Mapping
from math import nan

import numpy as np

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.snapshot import NEVER
from quorum.market.frame import EVERY_INSTRUMENT, ArchivedSeries, Floats, Frame, Ints, Published
from quorum.schemas.base import MARKET
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.series.graph import ALL, OWN, Graph, NodeInput
from quorum.series.quoted import QUOTED, of_quote
from quorum.strategies.host.errors import printable

_NO_ROWS = Published(*np.empty((3, 0), np.int64), np.empty(0), np.empty(0, np.int64))  # type: ignore[call-arg]


class LatestReadings:
    """Keeps the latest value of each external series that a strategy reads, from live events, an archive or quotes."""

    def __init__(self, desk: Desk, defaults: Mapping[str, float | None]) -> None:
        self._desk = desk
        self._defaults = defaults
        self.known: list[dict[str, tuple[int, float]]] = [{} for _ in desk.instrument_list]
        """By instrument and series: the time that its value is about, and that value."""
        self._rows_read = dict.fromkeys(defaults, 0)
        """How many rows of each archived series were read. Reading them again is harmless, so this is not saved."""
        self.missed: dict[str, int] = {}
        """For each series of an archive, the first rebalance that one of its numbers has just missed, in ns."""
        self._in_order: dict[str, bool] = {}
        """Whether each series is known to come only from the archive, and to have no revisions there."""

    def value(self, name: str, instrument: InstrumentState) -> float:
        """Return the latest value of an external series for an instrument, or else its default, or else NaN."""
        known = self.known[instrument.index]
        if name in QUOTED and (quote := instrument.market.quote):
            known[name] = quote[3], of_quote(name, quote)  # item 3 of a row is its `occurred_at`
        value = known[name][1] if name in known else self._defaults[name]  # `known` has pairs of date and value
        return nan if value is None else float(value)

    def missing(self) -> list[str]:
        """Return the names of the external series that have had no value yet."""
        return [name for name in self._defaults if not any(name in each for each in self.known)]

    def record(self, event: SeriesPublished | FundingSettled) -> None:
        """Store a published value, if the strategy reads its series."""
        instrument = self._desk.instruments.get(event.key)
        if event.name in self._defaults and (instrument or event.key == MARKET):
            self._in_order[event.name] = False
            value = event.rate if isinstance(event, FundingSettled) else event.reading
            self.publish(event.name, instrument.index if instrument else EVERY_INSTRUMENT, event.occurred_at, value)

    def read_archive(self, now: int) -> None:
        """Load the values of the archive's series that have become known by now."""
        for name, first in self._rows_read.items():
            rows = self._desk.series.get(name)
            if rows and first < len(rows.value) and rows.observed_at.item(first) <= now:
                end = int(rows.observed_at.searchsorted(now, "right"))
                self._rows_read[name] = end
                for row in range(first, end):
                    self.publish(name, rows.instrument.item(row), rows.occurred_at.item(row), rows.value.item(row))

    @property
    def next_at(self) -> int:
        """When the archive's next value becomes known, in ns, or `NEVER`."""
        next_at = NEVER
        for name, row in self._rows_read.items():
            times = self._desk.series.get(name, _NO_ROWS).observed_at
            if row < len(times):
                next_at = min(next_at, times.item(row))
        return next_at

    @property
    def are_tabular(self) -> bool:
        """Whether `table` may be called: each series comes from the archive, where its newest value always counts."""
        for name in self._defaults.keys() - self._in_order.keys():
            rows = self._desk.series.get(name)
            self._in_order[name] = name not in QUOTED and rows is not None and not has_revisions(rows)
        return all(self._in_order.values())

    def table(self, name: str, times: Ints, indexes: list[int]) -> Floats:
        """Return what `value` will be at these later times, as float64[times, indexes]. Nothing counts as read."""
        present = [self.value(name, self._desk.instrument_list[index]) for index in indexes]
        rows = self._unread(name, times.item(-1))
        newest = newest_at(rows, times, len(self.known))[:, indexes]
        return np.where(newest > 0, np.append(nan, rows.value)[newest], present)

    def _unread(self, name: str, until: int) -> Published:
        """Return the values of an archive's series that have not been read, and are known by the time `until`."""
        rows = self._desk.series.get(name, _NO_ROWS)
        unread = slice(self._rows_read[name], rows.observed_at.searchsorted(until, "right"))
        return Published._make(column[unread] for column in rows)

    def note_missed(self, now: int) -> None:
        """Record in `missed` the series whose next value just misses a rebalance at `now`.

        Such a value is published after `now`, but before any of the book's markets opens for the orders.
        """
        for name, row in self._rows_read.items():
            rows = self._desk.series.get(name)
            if rows and row < len(rows.observed_at):
                at = rows.observed_at.item(row)
                if not any(
                    instrument.clock.age(now, at) for instrument in self._desk.instrument_list if instrument.spec.traded
                ):
                    self.missed.setdefault(name, now)

    def publish(self, name: str, index: int, about: int, value: float) -> None:
        """Store a series' value for the date `about`, unless a value for a later date is already known.

        `index` is the instrument's, or `EVERY_INSTRUMENT`.
        """
        for known in self.known if index == EVERY_INSTRUMENT else (self.known[index],):
            if name not in known or about >= known[name][0]:  # the date of the known value
                known[name] = about, value


def has_revisions(rows: Published) -> bool:
    """Return whether a series has a value that is about an earlier date than one which was published before it."""
    return bool((np.diff(rows.occurred_at) < 0).any())


def newest_at(rows: Published, times: Ints, instruments: int) -> Ints:
    """Return the number of the newest of `rows` for each time and instrument, counted from 1; 0 before the first."""
    newest = np.zeros((len(times) + 1, instruments + 1), np.int64)  # the extra column is that of `EVERY_INSTRUMENT`
    newest[times.searchsorted(rows.observed_at), rows.instrument] = np.arange(1, len(rows.value) + 1)
    return np.maximum.accumulate(np.maximum(newest[:-1, :-1], newest[:-1, [EVERY_INSTRUMENT]]))


def stored_series(frame: Frame) -> Iterator[Mapping[str, Published]]:
    """Yield the series that come with a frame, and then those that its archive has at any time.

    A series that begins after a replay's end, or after the end of the lead-in before it, is only missing so far.
    """
    yield frame.series
    if isinstance(frame.series, ArchivedSeries):
        yield frame.series.read_all()


def require_series(graph: Graph, read: Iterable[NodeInput], frame: Frame) -> None:
    """Raise ArchiveError if the archive lacks an external series that a strategy reads, even for one instrument."""
    # Which node is needed for which instrument. A node's inputs come before it, so the graph is walked backwards.
    needed = np.zeros((len(graph.nodes), len(graph.instruments)), np.bool_)

    def need(inputs: Iterable[NodeInput], among: np.ndarray) -> None:
        """Mark nodes as needed: for the instruments `among`, or for the one that an input names."""
        for each in inputs:
            if each.instrument == OWN:
                needed[each.node] |= among
            elif each.instrument != ALL:
                needed[each.node, each.instrument] = True

    need(read, np.ones(len(graph.instruments), np.bool_))
    for node_index, node in reversed(list(enumerate(graph.nodes))):
        need(node.inputs, needed[node_index])
        if node.kind != "published" or node.name in QUOTED:
            continue

        has_default = graph.series[node.name] is not None
        instruments = [] if has_default else np.flatnonzero(needed[node_index]).tolist()
        _require(node.name, instruments, frame)


def _require(name: str, instruments: list[int], frame: Frame) -> None:
    """Raise ArchiveError unless the archive has a series, with values for each of these instruments."""
    for series in stored_series(frame):
        rows = series.get(name, _NO_ROWS)
        lacking = [] if EVERY_INSTRUMENT in rows.instrument else np.setdiff1d(instruments, rows.instrument).tolist()
        if name in series and not lacking:
            return

    lacks = f"the archive has no series {name!r} for"
    if name in series:
        raise ArchiveError(
            f"{lacks} {frame.instruments[lacking[0]]}; import it, or write series({name!r}, default=0)",
            code="no_series",
            name=name,
        )
    others = f", only {printable(', '.join(sorted(series)))}" if series else ""
    raise ArchiveError(
        f"{lacks} these instruments{others}; add it with `quorum import series`", code="no_series", name=name
    )
