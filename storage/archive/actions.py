"""Chooses the corporate actions of a replay, so that each counts once and none is applied to prices that include it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from math import isclose
from typing import NamedTuple, cast

import numpy as np
from msgspec.structs import replace

from quorum.agents.frame import BAR
from quorum.connectors.archive.folders import MARKET_KINDS
from quorum.connectors.archive.shared import shared_file
from quorum.connectors.importers.actions import action_id, at_local_midnight, order_of, shows_split
from quorum.connectors.importers.report import Report, utc
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.actions import ActionTaken
from quorum.storage.archive.files import READ_ROWS, SourceFile, keys
from quorum.storage.archive.listing import ALWAYS, Times
from quorum.storage.archive.locate import file_sequences
from quorum.storage.archive.reading import RowReader
from quorum.storage.archive.records import read_events
from quorum.storage.archive.rowgroups import RowFilter
from quorum.storage.archive.rows import Rows
from quorum.storage.archive.sessions import SessionCloses

SAME_ACTION_NS = 4 * NS_PER_DAY
"""Two sources may date one action this far apart: LEAN names the last day before it, and holidays may follow."""
AROUND_NS = 35 * NS_PER_DAY
"""How far from a split the prices are searched that show it."""
SILENCE_NS, SILENT_BARS = 7 * NS_PER_DAY, 3
"""Time, and number of missing bars, after which an instrument whose prices never resume is taken as delisted."""


class Name(NamedTuple):
    """An id under which the archive has one of the book's instruments, after `since` and up to `until`."""

    key: str
    place: int
    since: int = ALWAYS[0]
    until: int = ALWAYS[1]


class Actions:
    """The corporate actions of a book's spot instruments, under the ids that these have at the start."""

    def __init__(
        self,
        book: Book,
        files: Sequence[SourceFile],
        reports: Callable[[], Sequence[Report]],
        closes: SessionCloses,
        span: Times,
    ) -> None:
        """Read the actions and follow the renames. Raises ArchiveError if two instruments would become one."""
        self._book, self._reports, self._closes, self._span = book, reports, closes, span
        self._prices = [file for file in files if file.kind in MARKET_KINDS]
        self._are_daily = all(file.name.endswith(shared_file("bars")) for file in self._prices)
        stored = file_sequences([file for file in files if file.kind == "actions"])
        self._noted: dict[str, dict[str, list[int]]] = {}
        self._names: list[Name] = []
        self._found: list[tuple[Name, ActionTaken]] = []
        names = [Name(each.id, k) for k, each in enumerate(book.instruments) if each.kind == "spot"]
        while names:
            by_key: dict[str, list[ActionTaken]] = {name.key: [] for name in names}
            for event in cast(
                "Iterator[ActionTaken]", read_events(stored, frozenset(by_key), *closes.stored_span(*span))
            ):
                by_key[event.key].append(event)
            names = [later for name in names for later in self._follow(name, sorted(by_key[name.key], key=order_of))]
        self.keys = tuple(dict.fromkeys([*(each.id for each in book.instruments), *(name.key for name in self._names)]))
        """The ids to read: the book's, then those that they were renamed to."""

    def _follow(self, name: Name, events: list[ActionTaken]) -> Iterator[Name]:
        """Collect a name's actions up to its rename or delisting, and yield the name that it becomes."""
        for event in (each for each in events if each.occurred_at >= name.since):
            if not self._span[0] <= self._local(name, event).observed_at < self._span[1]:
                continue
            self._found.append((name, event))
            if event.action in ("delisting", "bankruptcy"):
                break
            is_renamed = event.action == "rename" and event.occurred_at > name.since
            if is_renamed and any(event.symbol in keys(file) for file in self._prices if file.hi > event.occurred_at):
                if any(each.id == event.symbol and k != name.place for k, each in enumerate(self._book.instruments)):
                    raise ArchiveError(
                        f"{event.key} became {event.symbol} on {utc(event.occurred_at)[:10]}, and the book lists both;"
                        " keep only the first, which a replay follows"
                    )
                name = name._replace(until=event.occurred_at)
                yield Name(event.symbol, name.place, event.occurred_at)
                break
        self._names.append(name)

    def _local(self, name: Name, event: ActionTaken) -> ActionTaken:
        """Move an action to midnight at the instrument's exchange, if it names one. Some trade at midnight UTC."""
        hours = self._book.calendars.get(self._book.instruments[name.place].calendar)
        return at_local_midnight(event, hours.zone) if hours else event

    def renamed(self, rows: Rows) -> Rows:
        """Return rows of `keys` as those of the book's instruments. An id counts only while the instrument had it."""
        if len(self.keys) == len(self._book.instruments):
            return rows
        changing = [(self.keys.index(name.key), name) for name in self._names if name[2:] != ALWAYS]
        places = np.where(np.isin(rows.instrument, [k for k, _ in changing]), -1, rows.instrument)
        for k, (_, place, since, until) in changing:
            places[(rows.instrument == k) & (since < rows.occurred_at) & (rows.occurred_at <= until)] = place
        return Rows(rows.kind, places, *rows.columns[2:]).at(np.flatnonzero(places >= 0))

    @cached_property
    def events(self) -> list[ActionTaken]:
        """The actions to apply, in order."""
        kept: dict[tuple[str, str], list[ActionTaken]] = {}
        told = [(name, self._local(name, event), self._price_sources(event)) for name, event in self._found]
        for name, event, sources in sorted(told, key=lambda each: not _is_from(*each[1:])):
            key, prices = self._book.instruments[name.place].id, {each.prices for each in sources}
            others = kept.setdefault((key, event.action), [])
            if same := next((each for each in others if _is_same(each, event)), None):
                if not isclose(same.per_share, event.per_share, rel_tol=0.01):
                    self._note(key, "disputed", event)
            elif _is_from(event, sources):
                others.append(replace(event, key=key))
            elif "adjusted" in prices or ("raw" not in prices and self._lacks_jump(name, event)):
                self._note(key, "included", event)
            elif "unadjusted" in prices and event.action == "dividend":
                self._note(key, "disputed", event)
            else:
                others.append(replace(event, key=key))
        ended = {key for key, action in kept if action in ("delisting", "bankruptcy")}
        return sorted(
            [*(self._in_time(event) for own in kept.values() for event in own), *self._assumed(ended)], key=order_of
        )

    @property
    def noted(self) -> dict[str, dict[str, list[int]]]:
        """By instrument, the times of actions that are `included` in the prices, `disputed`, or only `assumed`."""
        _ = self.events
        return self._noted

    def _note(self, key: str, what: str, event: ActionTaken) -> None:
        self._noted.setdefault(key, {}).setdefault(what, []).append(event.observed_at)

    @cached_property
    def _sources(self) -> dict[str, list[Report]]:
        found: dict[str, list[Report]] = {}
        for report in self._reports():
            for key in report.keys if report.prices else ():
                found.setdefault(key, []).append(report)
        return found

    def _price_sources(self, event: ActionTaken) -> list[Report]:
        """Return the imports of the bars around a split or a dividend that show whether they are adjusted."""
        reports, at = self._sources.get(event.key, ()), utc(event.observed_at)
        return [each for each in reports if each.first <= at < each.last and event.action in ("split", "dividend")]

    def _rows(self, file: SourceFile, start: int, end: int) -> Iterator[Rows]:
        reader = RowReader(
            self.keys, RowFilter(frozenset(self.keys), *self._closes.stored_span(start, end)), lambda *_: None
        )
        return self._closes.apply(map(self.renamed, reader.rows([file], READ_ROWS)), start, end)

    def _lacks_jump(self, name: Name, event: ActionTaken) -> bool:
        """Return whether an event is a split that the prices on both sides of it do not show."""
        if event.action != "split":
            return False
        before, after = (self._nearest_price(name.place, event.occurred_at, side) for side in (-1, 1))
        return bool(before and after) and not shows_split(before / after, event.per_share)

    def _nearest_price(self, place: int, at: int, side: int) -> float:
        """Return an instrument's last price up to a time (side -1), or its first after it (1); 0 if there is none."""
        start, end = sorted((at + 1, at + side * AROUND_NS))
        for file in [file for file in self._prices if file.lo - self._closes.reach_ns < end and file.hi > start][
            ::side
        ]:
            for rows in list(self._rows(file, start, end))[::side]:
                for row in np.flatnonzero(rows.instrument == place)[::side]:
                    return float(rows.values[row, 3 if side < 0 and rows.kind[row] == BAR else 0])
        return 0.0

    def _in_time(self, event: ActionTaken) -> ActionTaken:
        """Move a delisting that closely follows the book's last price back to that price, where a replay ends."""
        if event.action in ("delisting", "bankruptcy") and 0 < event.observed_at - self._ends[0] <= SILENCE_NS:
            return replace(event, occurred_at=self._ends[0], observed_at=self._ends[0])
        return event

    @cached_property
    def _ends(self) -> tuple[int, dict[int, int]]:
        """The time of the last price and, if all are daily bars, when each instrument has been silent for too long."""
        end, silent_at = 0, dict[int, int]()
        for file in self._prices[::-1]:
            if file.hi > end or (self._are_daily and len(silent_at) < len(self._book.instruments)):
                for rows in list(self._rows(file, *self._span))[::-1]:
                    due = rows.observed_at + np.maximum(SILENCE_NS, SILENT_BARS * rows.values[:, 5].astype(np.int64))
                    silent_at = dict(zip(rows.instrument.tolist(), due.tolist(), strict=True)) | silent_at
                    end = max(end, int(rows.observed_at.max(initial=0)))
        return end, silent_at

    def _assumed(self, ended: set[str]) -> Iterator[ActionTaken]:
        """Yield a delisting for each instrument whose imported daily bars end while those of the others go on."""
        instruments = self._book.instruments
        end, silent_at = self._ends if self._are_daily and len(instruments) > 1 else (0, {})
        for k, at in silent_at.items():
            if (
                at < end
                and instruments[k].kind == "spot"
                and instruments[k].traded
                and (key := instruments[k].id) not in ended
            ):
                name = action_id(key, "delisting", at, "assumed")
                event = ActionTaken(id=name, key=key, occurred_at=at, observed_at=at, action="delisting")
                self._note(key, "assumed", event)
                yield event


def _source_of(event: ActionTaken) -> str:
    return event.id.rpartition("/")[2]


def _is_from(event: ActionTaken, sources: Iterable[Report]) -> bool:
    return any(each.source_sha256.startswith(_source_of(event)) for each in sources)


def _is_same(one: ActionTaken, other: ActionTaken) -> bool:
    """Return whether two actions of one kind and instrument are one, told by two sources."""
    is_near = abs(one.occurred_at - other.occurred_at) <= SAME_ACTION_NS
    return is_near and _source_of(one) != _source_of(other)
