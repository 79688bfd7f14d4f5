"""Keeps the newest number of each series from outside that a strategy reads. See docs/guides/series.md."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import nan

import numpy as np

from quorum.agents.desk import Desk, InstrumentState
from quorum.market.frame import EVERY_INSTRUMENT, Frame
from quorum.schemas.base import MARKET
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.series.graph import ALL, OWN, Graph, NodeInput
from quorum.series.quoted import QUOTED, of_quote
from quorum.strategies.host.errors import printable


class LatestReadings:
    """Keeps the latest value of each external series that a strategy reads, from live events, an archive or quotes."""

    def __init__(self, desk: Desk, defaults: Mapping[str, float | None]) -> None:
        self._desk = desk
        self._defaults = defaults
        self.known: list[dict[str, tuple[int, float]]] = [{} for _ in desk.listed]
        """By instrument and series: the time that its value is about, and that value."""
        self._rows_read = dict.fromkeys(defaults, 0)
        """Of each series in an archive. Reading rows again changes nothing, so this is not saved."""
        self.missed: dict[str, int] = {}
        """For each series of an archive, the first rebalance that one of its numbers has just missed, in ns."""

    def value(self, name: str, instrument: InstrumentState) -> float:
        """Return the latest value of an external series for an instrument, or else its default, or else NaN."""
        known = self.known[instrument.index]
        if name in QUOTED and (quote := instrument.market.quote):
            known[name] = quote[3], of_quote(name, quote)
        value = known[name][1] if name in known else self._defaults[name]
        return nan if value is None else float(value)

    def missing(self) -> list[str]:
        """Return the names of the external series that have had no value yet."""
        return [name for name in self._defaults if not any(name in each for each in self.known)]

    def record(self, event: SeriesPublished | FundingSettled) -> None:
        """Store a published value, if the strategy reads its series."""
        instrument = self._desk.instruments.get(event.key)
        if event.name in self._defaults and (instrument or event.key == MARKET):
            value = event.rate if isinstance(event, FundingSettled) else event.reading
            self.publish(event.name, instrument.index if instrument else EVERY_INSTRUMENT, event.occurred_at, value)

    def read_archive(self, now: int) -> None:
        """Load the values of the archive's series that have become known by now."""
        for name, row in self._rows_read.items():
            rows = self._desk.series.get(name)
            if rows and row < len(rows.value) and rows.observed_at.item(row) <= now:
                self._rows_read[name] = end = int(rows.observed_at.searchsorted(now, "right"))
                for i in range(row, end):
                    self.publish(name, rows.instrument.item(i), rows.occurred_at.item(i), rows.value.item(i))

    def note_missed(self, now: int) -> None:
        """Record in `missed` the series whose next value just misses a rebalance at `now`.

        Such a value is published after `now`, but before any of the book's markets opens for the orders.
        """
        for name, row in self._rows_read.items():
            rows = self._desk.series.get(name)
            for at in rows.observed_at[row : row + 1].tolist() if rows else ():
                if not any(instrument.clock.age(now, at) for instrument in self._desk.listed if instrument.spec.traded):
                    self.missed.setdefault(name, now)

    def publish(self, name: str, k: int, about: int, value: float) -> None:
        """Store a series' value for the date `about`, unless a value for a later date is already known.

        `k` is the instrument's index, or `EVERY_INSTRUMENT`.
        """
        for known in self.known if k == EVERY_INSTRUMENT else (self.known[k],):
            if name not in known or about >= known[name][0]:
                known[name] = about, value


def require_series(graph: Graph, read: Iterable[NodeInput], frame: Frame) -> None:
    """Raise ArchiveError if a strategy needs an external series that the archive lacks, entirely or for
    one instrument.
    """
    needed = np.zeros((len(graph.nodes), len(graph.instruments)), np.bool_)

    def need(inputs: Iterable[NodeInput], among: np.ndarray) -> None:
        for each in inputs:
            if each.instrument == OWN:
                needed[each.node] |= among
            elif each.instrument != ALL:
                needed[each.node, each.instrument] = True

    need(read, np.ones(len(graph.instruments), np.bool_))
    for n, node in reversed(list(enumerate(graph.nodes))):
        need(node.inputs, needed[n])
        if node.kind != "published" or node.name in QUOTED:
            continue
        lacks = f"the archive has no series {node.name!r} for"
        if (rows := frame.series.get(node.name)) is None:
            others = f", only {printable(', '.join(sorted(frame.series)))}" if frame.series else ""
            raise ArchiveError(f"{lacks} these instruments and this time{others}; add it with `quorum import series`")
        if graph.series[node.name] is None and EVERY_INSTRUMENT not in rows.instrument:
            for k in np.setdiff1d(np.flatnonzero(needed[n]), rows.instrument):
                raise ArchiveError(
                    f"{lacks} {frame.instruments[k]}; import it, or write series({node.name!r}, default=0)"
                )
