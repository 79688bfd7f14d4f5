"""Chooses the corporate actions of a replay, so that each counts once and none is applied to prices that include it."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property, lru_cache
from math import isclose, prod
from typing import NamedTuple, cast

import numpy as np
from msgspec.structs import replace

from quorum.archive.action_rules import SAME_ACTION_NS, action_id, at_local_midnight, order_of
from quorum.archive.import_report import ImportReport
from quorum.archive.layout import MARKET_KINDS
from quorum.archive.price_faults import is_clear, shows_split
from quorum.archive.reader.event_reader import read_events
from quorum.archive.reader.files import READ_ROWS, SourceFile, keys
from quorum.archive.reader.listing import ALWAYS, Times
from quorum.archive.reader.locate import file_sequences
from quorum.archive.reader.row_groups import RowFilter
from quorum.archive.reader.row_reader import RowReader
from quorum.archive.reader.rows import Rows
from quorum.archive.reader.session_closes import SessionCloses
from quorum.archive.yearly_files import SHARED
from quorum.connectors.external_data import utc
from quorum.market.calendar import calendars
from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.corporate_actions import DELISTINGS, CorporateActionTaken

AROUND_NS = 35 * NS_PER_DAY
"""How far from a split the prices are searched that show it."""
SILENCE_NS = 7 * NS_PER_DAY
SILENT_BARS = 3
"""Time, and number of missing bars, after which an instrument whose prices never resume is taken as delisted."""
EAST_NS = 14 * NS_PER_HOUR
"""Most by which a day begins earlier at an exchange than in UTC."""


class Name(NamedTuple):
    """A ticker under which the archive stores one of the book's instruments, valid after `since` and up to `until`.

    `place` is the instrument's index in the book.
    """

    key: str
    place: int
    since: int = ALWAYS[0]
    until: int = ALWAYS[1]


class PriceGap(NamedTuple):
    """The prices just before and just after a corporate action. A missing price is 0."""

    before: float = 0.0
    open: float = 0.0
    close: float = 0.0
    is_inside: bool = False
    """Whether that row is a bar of several days that may have opened before the action."""
    range_ends_at: int = 0
    """When that bar closes, unless it has only one price."""


class ArchivedActions:
    """The corporate actions of a book's spot instruments, under the book's ids."""

    def __init__(
        self,
        book: Book,
        files: Sequence[SourceFile],
        reports: Callable[[], Sequence[ImportReport]],
        span: Times,
        told_until: int,
        named_at: int,
    ) -> None:
        """Read the actions and follow the renames. An id means the company that had it at `named_at`, or last before.

        Prices are read in `span`, and actions from its start to before `told_until`.
        `files` may go beyond `span`: earlier renames and later splits tell what the prices in it are.
        Raises ArchiveError if two instruments would become one.
        """
        self._book = book
        self._reports = reports
        self._closes = SessionCloses(book)
        self._span = span
        self._told_until = told_until
        self._named_at = named_at
        self._calendars = calendars(book)
        self._prices = [file for file in files if file.kind in MARKET_KINDS]
        self._is_lake = any(file.of_lake for file in self._prices)
        silence = max(SILENCE_NS, SILENT_BARS * book.features.bar_s * NS_PER_S)
        self._silences_from = max(ALWAYS[0], span[0] - silence - SILENCE_NS)
        """An instrument that fell silent since then may have passed for listed in a warm-up; see `confirmed`."""
        self._noted: dict[str, dict[str, list[int]]] = {}
        self._names: list[Name] = []
        self._stored: dict[str, list[CorporateActionTaken]] = defaultdict(list)
        """By id. A rename is there under both."""
        stored = read_events(file_sequences([file for file in files if file.kind == "actions"]), None, *ALWAYS)
        for event in cast("Iterator[CorporateActionTaken]", stored):
            for key in {event.key, event.symbol or event.key}:
                self._stored[key].append(event)
        self._found = {
            k: list(self._follow(self._first_name(Name(each.id, k), named_at)))
            for k, each in enumerate(book.instruments)
            if each.kind == "spot"
        }
        self.keys = tuple(dict.fromkeys([*(each.id for each in book.instruments), *(name.key for name in self._names)]))
        """The ids to read: the book's, then their earlier and later ones."""

    def _events_of(self, name: Name) -> list[CorporateActionTaken]:
        """Return the actions of an id in order, at midnight of the instrument's exchange if it names one."""
        hours = self._book.calendars.get(self._book.instruments[name.place].calendar)
        return sorted((at_local_midnight(e, hours.zone) if hours else e for e in self._stored[name.key]), key=order_of)

    def _first_name(self, name: Name, at: int) -> Name:
        """Go back through the renames of the company that has an id at a time."""
        renames = [each for each in self._events_of(name) if each.action == "rename" and each.occurred_at <= at]
        for event in sorted(renames, key=lambda each: (-each.occurred_at, each.key == name.key)):
            since = event.occurred_at
            if (
                event.symbol == name.key
                and self._moves(event)
                and self._has_prices(event.key, since - AROUND_NS, since)
            ):
                return self._first_name(Name(event.key, name.place), since - 1)
            later = max(since + NS_PER_DAY, at - SILENCE_NS), at + AROUND_NS
            if event.key == name.key and self._moves(event) and self._has_prices(name.key, *later):
                return name._replace(since=since)  # it took the id of another company
        return name

    def _follow(self, name: Name) -> Iterator[CorporateActionTaken]:
        """Yield a company's actions up to its delisting, and collect its names."""
        events = self._events_of(name)
        for event in (each for each in events if each.key == name.key and each.occurred_at >= name.since):
            yield event
            at = event.occurred_at
            if event.action in DELISTINGS and at >= self._named_at:
                break
            if event.action == "rename" and at > name.since and self._moves(event):
                is_listed = any(
                    each.id == event.symbol and k != name.place for k, each in enumerate(self._book.instruments)
                )
                if is_listed and at < self._span[1]:
                    raise ArchiveError(
                        f"{event.key} became {event.symbol} on {_day(event)}, and the book lists both;"
                        " keep only the first, which a replay follows"
                    )
                name = name._replace(until=at)
                rest = [e for e in events if at <= e.occurred_at < at + EAST_NS]
                if all(each.symbol != name.key for each in rest):  # or else they are those of the id's next owner
                    yield from (replace(e, key=event.symbol) for e in rest if e.action in ("split", "dividend"))
                if not is_listed:
                    yield from self._follow(Name(event.symbol, name.place, at))
                break
        self._names.append(name)

    def _moves(self, rename: CorporateActionTaken) -> bool:
        """Return whether the archive has prices under the new id. Some sources keep all under one."""
        return self._has_prices(rename.symbol, rename.occurred_at, ALWAYS[1])

    def _has_prices(self, key: str, start: int, end: int) -> bool:
        reader = RowReader((key,), RowFilter(frozenset((key,)), start, end))
        return any(len(rows) for file in self._files(start, end) for rows in reader.rows([file], READ_ROWS))

    def _files(self, start: int, end: int) -> list[SourceFile]:
        start, end = self._closes.stored_span(start, end)
        return [file for file in self._prices if file.lo < end and file.hi > start]

    def renamed(self, rows: Rows) -> Rows:
        """Assign rows to the book's instruments across ticker changes. A ticker counts only while it was in use."""
        changing = [(self.keys.index(name.key), name) for name in self._names if name[2:] != ALWAYS]
        if not changing:
            return rows
        is_dated = (rows.kind == BAR) & (rows.values[:, 5] >= NS_PER_DAY) & (rows.occurred_at % NS_PER_DAY == 0)
        at = rows.occurred_at - is_dated * EAST_NS  # within its last day at any exchange
        places = np.where(np.isin(rows.instrument, [k for k, _ in changing]), -1, rows.instrument)
        for k, (_, place, since, until) in changing:
            places[(rows.instrument == k) & (since < at) & (at <= until)] = place
        return rows.of(places).at(np.flatnonzero(places >= 0))

    @cached_property
    def events(self) -> list[CorporateActionTaken]:
        """The corporate actions that a replay applies, in order.

        Raises ArchiveError if one takes effect inside a bar.
        """
        kept = [event for place in self._found for event in self._chosen(place)]
        return sorted([*map(self._in_time, self._after_bars(kept)), *self._assumed(kept)], key=order_of)

    def _chosen(self, place: int) -> list[CorporateActionTaken]:
        """Return one instrument's actions in the span, with dividends per share of its prices."""
        key = self._book.instruments[place].id
        kept = list[CorporateActionTaken]()
        told = [each for each in self._found[place] if self._span[0] <= each.observed_at < self._told_until]
        included, unchecked = self._judge_splits(place) if told else ([], [])
        for event in sorted(told, key=lambda each: not self._is_beside(each)):
            prices = self._adjustments(place, event)
            is_declared = event.action == "dividend" and not self._is_beside(event)
            may_differ = is_declared and "raw" not in prices
            amount = event.per_share / _shares_after(event, included) if may_differ else event.per_share
            if same := next((each for each in kept if _is_same(each, event)), None):
                if not any(isclose(same.per_share, each, rel_tol=0.01) for each in (amount, event.per_share)):
                    self._note(key, "disputed", event)
            elif "adjusted" in prices or any(_is_same(each, event) for each in included):
                self._note(key, "included", event)
            elif "unadjusted" in prices and is_declared:
                self._note(key, "disputed", event)
            else:
                if amount != event.per_share:
                    self._note(key, "restated", event)
                for split in unchecked:
                    if split is event or (may_differ and split.occurred_at > event.occurred_at):
                        self._note(key, "unchecked", split)
                self._check_bar(key, event)
                kept.append(replace(event, key=key, per_share=amount))
        return self._paid_in_bars(kept)

    def _paid_in_bars(self, events: list[CorporateActionTaken]) -> list[CorporateActionTaken]:
        """Move each dividend whose ex-date lies inside a weekly or monthly bar to the end of that bar.

        An order that fills at the bar's open comes before the ex-date, but is booked only when the bar closes. The
        dividend must wait for that, so that a purchase earns it and a sale does not. With `same_close`, no order fills
        at an open, so nothing is moved.
        """
        if self._book.execution.at == "same_close":
            return events
        paid_at: dict[int, CorporateActionTaken] = {}
        others = []
        for event in events:
            gap = self._gaps.get(event.id, PriceGap())
            if not (event.action == "dividend" and gap.is_inside and gap.before and (at := gap.range_ends_at)):
                others.append(event)
                continue

            # A book applies one dividend a day, and a split of the same moment before it.
            new_shares = prod(each.per_share for each in events if each.action == "split" and each.occurred_at == at)
            amount = event.per_share / new_shares + (paid_at[at].per_share if at in paid_at else 0)
            paid_at[at] = replace(event, occurred_at=at, observed_at=at, per_share=amount)
        return [*others, *paid_at.values()]

    def _judge_splits(self, place: int) -> tuple[list[CorporateActionTaken], list[CorporateActionTaken]]:
        """Return the splits that an instrument's prices are adjusted for, and those of which they do not tell."""
        told = self._found[place]
        splits = list[CorporateActionTaken]()
        for event in sorted((e for e in told if e.action == "split"), key=lambda each: not self._is_beside(each)):
            splits += [] if any(_is_same(each, event) for each in splits) else [event]
        shown, included, unclear, unchecked = (list[CorporateActionTaken]() for _ in range(4))
        for split in sorted(splits, key=order_of, reverse=True):
            if (is_shown := self._is_stated(place, split)) is None:
                gap = self._gaps[split.id]
                if not (gap.before and gap.open and is_clear(split.per_share)):
                    unclear.append(split)
                    continue
                that_day = (e for e in told if abs(e.occurred_at - split.occurred_at) < EAST_NS)
                paid = next((e.per_share for e in that_day if e.action == "dividend"), 0) / _shares_after(
                    split, included
                )
                is_shown = shows_split(
                    gap.before / ((gap.close if gap.is_inside else gap.open) + paid), split.per_share
                )
            (shown if is_shown else included).append(split)
        for split in unclear:
            gap = self._gaps[split.id]
            prices = self._adjustments(place, split)
            if gap.open and not shown and (included or "unadjusted" in prices):  # such a file tells its own actions
                included.append(split)
            elif (gap.before or not gap.open) and (included or not shown):
                unchecked.append(split)
        return included, unchecked

    def _adjustments(self, place: int, event: CorporateActionTaken) -> set[str]:
        """Return how the prices around a split or a dividend are adjusted: as stated, or else as their imports found.

        An action that came with the prices fits them. A lake has its prices as they were traded, whatever is stated.
        """
        stated = self._book.instruments[place].prices
        if stated and event.action in ("split", "dividend") and not self._is_lake:
            return {stated}
        return set() if self._is_beside(event) else {each.prices for each in self._price_sources(event)}

    def _is_stated(self, place: int, split: CorporateActionTaken) -> bool | None:
        """Return whether the prices show a split according to the user or their import; None if neither tells."""
        prices = self._adjustments(place, split)
        if "adjusted" in prices:
            return False
        return self._is_beside(split) or "raw" in prices or None

    def _check_bar(self, key: str, event: CorporateActionTaken) -> None:
        """Refuse a split or a delisting inside a bar, which does not tell which of its prices came before it."""
        gap = self._gaps.get(event.id, PriceGap())
        if event.action == "dividend" or not (gap.is_inside and gap.before and gap.open):
            return
        if event.action != "split":
            raise ArchiveError(
                f"the {event.action} of {key} on {_day(event)} lies inside a bar, which does not tell who held the"
                " shares then; import daily bars, which features.bar_s can combine, or adjusted prices"
            )
        if not shows_split(gap.before / gap.open, event.per_share):
            raise ArchiveError(
                f"the split of {key} on {_day(event)} lies inside a bar, which mixes prices of old and new shares;"
                " import daily bars, or prices that are adjusted for splits"
            )

    @property
    def noted(self) -> dict[str, dict[str, list[int]]]:
        """The times of corporate actions that need a caveat, by instrument and then by the name of the caveat.

        `reports.measures.unmodeled` lists those names.
        """
        payers: dict[str, set[str]] = {}
        for event in self.events:
            if event.action == "dividend":
                payers.setdefault(_source_of(event), set()).add(event.key)
        listed = max(payers.values(), key=len, default=set())
        ids = [each.id for each in self._book.instruments]
        if 2 * len(listed) > len(ids):  # a list with the dividends of most of a book shows that the rest pay none
            for key in sorted(set(ids) - listed):
                self._noted.setdefault(key, {}).setdefault("dividends", [])
        return self._noted

    def _note(self, key: str, what: str, event: CorporateActionTaken) -> None:
        noted = self._noted.setdefault(key, {})
        noted[what] = sorted({*noted.get(what, ()), event.observed_at})

    @cached_property
    def _sources(self) -> dict[str, list[ImportReport]]:
        found: dict[str, list[ImportReport]] = {}
        for report in self._reports():
            for key in report.keys if report.kind == "bars" else ():
                found.setdefault(key, []).append(report)
        return found

    def _price_sources(self, event: CorporateActionTaken) -> list[ImportReport]:
        """Return the imports of the bars around a split or a dividend, which may show whether they are adjusted."""
        reports = self._sources.get(event.key, ())
        at = utc(event.observed_at)
        return [each for each in reports if each.first <= at < each.last and event.action in ("split", "dividend")]

    def _is_beside(self, event: CorporateActionTaken) -> bool:
        """Return whether an action comes from the file of the prices around it."""
        return any(each.source_sha256.startswith(_source_of(event)) for each in self._price_sources(event))

    def _rows(self, file: SourceFile, start: int, end: int) -> Iterator[Rows]:
        reader = RowReader(self.keys, RowFilter(frozenset(self.keys), *self._closes.stored_span(start, end)))
        return self._closes.apply(map(self.renamed, reader.rows([file], READ_ROWS)), start, end)

    @cached_property
    def _gaps(self) -> dict[str, PriceGap]:
        """By id, for the actions that only prices can tell about. In order of time, so that a file is read once."""
        read = lru_cache(4)(lambda file: list(self._rows(file, *ALWAYS)))
        is_long = self._book.features.bar_s * NS_PER_S > NS_PER_DAY

        def nearest(place: int, at: int, side: int) -> Rows | None:
            start, end = sorted((at + 1, at + side * AROUND_NS))
            for rows in (each for file in self._files(start, end + NS_PER_DAY)[::side] for each in read(file)[::side]):
                own = np.flatnonzero(rows.instrument == place)
                if len(near := own[(start <= rows.occurred_at[own]) & (rows.occurred_at[own] < end)]):
                    return rows.at(near[::side][:1])
            return None

        told = sorted(((e, k) for k, own in self._found.items() for e in own), key=lambda each: each[0].occurred_at)
        return {
            event.id: self._gap(event, nearest(k, event.occurred_at, -1), nearest(k, event.occurred_at, 1))
            for event, k in told
            if (is_long and event.action != "rename") or (event.action == "split" and self._is_stated(k, event) is None)
        }

    def _gap(self, event: CorporateActionTaken, last: Rows | None, first: Rows | None) -> PriceGap:
        before, close = (row.values.item(0, 3 if row.kind[0] == BAR else 0) if row else 0.0 for row in (last, first))
        if first is None:
            return PriceGap(before)
        is_inside = bool(first.kind[0] == BAR and first.values[0, 5] > NS_PER_DAY)
        if is_inside and not self._is_beside(event):  # a column beside such bars tells no date
            calendar = self._calendars[first.instrument[0]]
            length = first.values[:, 5].astype(np.int64)
            opens = (
                calendar.trading_span(first.number, first.occurred_at, length)[0]
                if calendar
                else first.number + EAST_NS
            )
            is_inside = opens.item() < event.occurred_at
        has_range = is_inside and first.values[0, 1] > first.values[0, 2]
        return PriceGap(before, first.values.item(0, 0), close, is_inside, first.observed_at.item() if has_range else 0)

    def _after_bars(self, events: list[CorporateActionTaken]) -> list[CorporateActionTaken]:
        """Delay each action from a list until the last bar before it is observed, whose fills are in the old shares."""
        listed = {e.occurred_at for e in events if e.observed_at == e.occurred_at and not self._is_beside(e)}
        times = np.array(sorted(listed), np.int64)
        files = {file: None for at in times.tolist() for file in self._files(at, at + NS_PER_DAY)}
        known_at: dict[tuple[str, int], int] = {}
        for rows in (each for file in files if file.kind == "bars" for each in self._rows(file, *ALWAYS)):
            first = times.searchsorted(rows.occurred_at)
            end = times.searchsorted(rows.observed_at)
            is_newest = rows.observed_at - rows.occurred_at < rows.values[:, 5]
            for row in np.flatnonzero((first < end) & is_newest).tolist():
                for at in times[first[row] : end[row]].tolist():
                    known_at[self._book.instruments[rows.instrument[row]].id, at] = rows.observed_at.item(row)
        return [replace(e, observed_at=known_at.get((e.key, e.observed_at), e.observed_at)) for e in events]

    def _in_time(self, event: CorporateActionTaken) -> CorporateActionTaken:
        """Move a delisting that closely follows the book's last price back to that price, where a replay ends."""
        if event.action in DELISTINGS and 0 < event.observed_at - self._ends[0] <= SILENCE_NS:
            return replace(event, occurred_at=self._ends[0], observed_at=self._ends[0])
        return event

    @cached_property
    def _are_daily(self) -> bool:
        """Whether all prices of the book's instruments are imported daily bars."""
        return all(file.source == SHARED or keys(file).isdisjoint(self.keys) for file in self._files(*self._span))

    @cached_property
    def _ends(self) -> tuple[int, dict[int, int]]:
        """The time of the last price and, if all are daily bars, when each instrument has been silent for too long."""
        end = 0
        silent_at = dict[int, int]()
        span = (self._silences_from, self._span[1])
        for file in self._files(*span)[::-1]:
            if file.hi > end or (self._are_daily and len(silent_at) < len(self._book.instruments)):
                for rows in list(self._rows(file, *span))[::-1]:
                    last = _last_of_each(rows)
                    due = last.observed_at + np.maximum(SILENCE_NS, SILENT_BARS * last.values[:, 5].astype(np.int64))
                    silent_at = dict(zip(last.instrument.tolist(), due.tolist(), strict=True)) | silent_at
                    end = max(end, int(rows.observed_at.max(initial=0)))
        return end, silent_at

    def last_traded_at(self) -> int:
        """Return the time of a traded instrument's last price, or of a later delisting that was imported; 0 if none."""
        is_traded = np.array([each.traded for each in self._book.instruments])
        delisted = (each.observed_at for own in self._found.values() for each in own if each.action in DELISTINGS)
        end = max(delisted, default=0)
        for file in self._files(*self._span)[::-1]:
            for rows in self._rows(file, *self._span) if file.hi > end else ():
                end = max(end, int(rows.observed_at[is_traded[rows.instrument]].max(initial=0)))
        return end

    def _assumed(self, kept: list[CorporateActionTaken]) -> Iterator[CorporateActionTaken]:
        """Yield a delisting for each instrument whose imported daily bars end while those of the others go on."""
        instruments = self._book.instruments
        start = self._span[0]
        end, silent_at = self._ends if len(instruments) > 1 and self._are_daily else (0, {})
        ended = {each.key for each in kept if each.action in DELISTINGS}
        for k, own in self._found.items():
            key = instruments[k].id
            at = max(silent_at.get(k, end), start)
            has_ended = key in ended or any(
                e.action in DELISTINGS and self._silences_from <= e.observed_at < start for e in own
            )
            if at < end and instruments[k].traded and not has_ended:
                name = action_id(key, "delisting", at, "assumed")
                event = CorporateActionTaken(id=name, key=key, occurred_at=at, observed_at=at, action="delisting")
                self._note(key, "assumed", event)
                yield event


def confirmed(actions: Iterable[CorporateActionTaken], now: int) -> list[CorporateActionTaken]:
    """Filter out the delistings that were only inferred from a recent lack of prices, which may just be
    a long holiday.
    """
    return [each for each in actions if _source_of(each) != "assumed" or now - each.occurred_at >= SILENCE_NS]


def _last_of_each(rows: Rows) -> Rows:
    """Return each instrument's last row."""
    places = np.full(rows.instrument.max(initial=0) + 1, -1)
    np.maximum.at(places, rows.instrument, np.arange(len(rows)))
    return rows.at(places[places >= 0])


def _source_of(event: CorporateActionTaken) -> str:
    return event.id.rpartition("/")[2]


def _day(event: CorporateActionTaken) -> str:
    return utc(event.occurred_at + EAST_NS)[:10]


def _shares_after(event: CorporateActionTaken, splits: Iterable[CorporateActionTaken]) -> float:
    """Return what the splits of later days make of one share."""
    return prod(each.per_share for each in splits if each.occurred_at > event.occurred_at + EAST_NS)


def _is_same(one: CorporateActionTaken, other: CorporateActionTaken) -> bool:
    """Return whether two actions of an instrument are one, told by two sources or under two ids."""
    apart = abs(one.occurred_at - other.occurred_at)
    return (
        one.action == other.action and apart <= SAME_ACTION_NS and (not apart or _source_of(one) != _source_of(other))
    )
