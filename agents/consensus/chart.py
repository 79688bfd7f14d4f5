"""Stores the recent candles and external data, such as funding rates, that the models' prompts show."""

from collections.abc import Iterable, Mapping, Sequence

import numpy as np
from msgspec.structs import replace

from quorum.agents.consensus.figures import FIGURES, reach_ns
from quorum.agents.consensus.slots import sources_of
from quorum.agents.desk import Desk
from quorum.agents.ingestion.bars import extend
from quorum.agents.instrument import InstrumentState
from quorum.agents.state.consensus import RecentCandles
from quorum.market.bars import Candle
from quorum.market.frame import EVERY_INSTRUMENT, Published
from quorum.schemas.base import MARKET
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import Reading
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.periods import NEXT_EARNINGS, SHARES
from quorum.series.quoted import QUOTED, of_quote

RETURN_BARS = (1, 5, 20)
"""The spans over which an instrument is compared with its market."""


class PromptCharts:
    """Which candles and external series must be stored for a book's prompt.

    Raises BookError if the book cannot supply them.
    """

    def __init__(self, desk: Desk) -> None:
        self.slots = frozenset(slot.name for slot in desk.book.slots)
        self.sources = tuple(sources_of(desk.book))

        self.kept = {desk.bar_s: 20} if self.sources else {}
        """Number of candles by length. The book's own come first; they bridge the wait for its history."""
        if "market" in self.slots:
            self.kept[desk.bar_s] = max(RETURN_BARS) + 1
        for each in self.sources:
            self.kept[each.bar_s] = max(self.kept.get(each.bar_s, 1), each.candles)
        self.bars_wanted = max([(count + 1) * length // desk.bar_s for length, count in self.kept.items()], default=0)
        """Number of the book's bars that fill every slot."""

        self.series = tuple([each.series for each in self.sources if each.series])
        self.figures = FIGURES if "fundamentals" in self.slots and not desk.book.analysts.mask else {}
        self.optional = (*self.figures, SHARES, NEXT_EARNINGS) if self.figures else ()
        """The series that are used if they exist. Those of `series` must."""


def adapt(desk: Desk, before: Book) -> None:
    """Drop the stored candles that prompts no longer need after a change of settings; all, if the bar
    length changed.
    """
    kept = desk.derived(PromptCharts).kept if before.features.bar_s == desk.bar_s else {}
    desk.voting.candles = {
        name: {length: candles for length, candles in own.items() if length in kept}
        for name, own in desk.voting.candles.items()
        if name in desk.instruments
    }


def candles_of(desk: Desk, instrument: InstrumentState, length_s: int) -> RecentCandles:
    """Return an instrument's candles of one length."""
    return desk.voting.candles.setdefault(instrument.name, {}).setdefault(length_s, RecentCandles())


def add_bar(desk: Desk, instrument: InstrumentState, bar: Candle) -> None:
    """Add a closed bar to the candles that prompts show, unless the warm-up history already contained it."""
    for length_s, count in desk.derived(PromptCharts).kept.items():
        candles = candles_of(desk, instrument, length_s)
        if length_s != desk.bar_s:  # a longer candle, of which the bar is a part
            if not candles.closed or bar.start >= candles.closed[-1].end:
                candles.forming = extend(candles.forming, bar, instrument.calendar, length_s, candles.closed)
        elif candles.closed and bar.start <= candles.closed[-1].start:
            return  # it is a repeat; the book's own length comes first, so the longer candles never see it
        else:
            candles.closed.append(bar)
        del candles.closed[:-count]


def learn(desk: Desk, instrument: InstrumentState, past: Sequence[Candle]) -> None:
    """Rebuild the candles for prompts from warm-up history plus the bars seen since, unless that could leave a gap."""
    if not past:
        return
    counts_by_length = desk.derived(PromptCharts).kept
    if not counts_by_length:
        return

    # If all stored bars are newer than the history, bars between the two may have been dropped.
    newer = [bar for bar in candles_of(desk, instrument, desk.bar_s).closed if bar.start > past[-1].start]
    if len(newer) >= counts_by_length[desk.bar_s]:
        return

    # Stored candles stay only if they are older than the history. The rest are built again.
    for candles in desk.voting.candles[instrument.name].values():
        candles.closed = [bar for bar in candles.closed if bar.start < past[0].start]
        candles.forming = None
    for bar in (*past, *newer):
        add_bar(desk, instrument, bar)


def note_past_split(desk: Desk, instrument: str, split_at: int) -> None:
    """Remember a split from before the book's start, after which an older number of shares no longer fits the price."""
    if split_at and desk.derived(PromptCharts).optional:
        desk.voting.past_splits[instrument] = split_at


def adjust_prices(desk: Desk, action: CorporateActionApplied) -> None:
    """Adjust the candles that are stored for prompts to a split or a dividend. Only a split changes their volume."""

    def adjusted(bar: Candle) -> Candle:
        new = bar.of_shares(action.factor)
        return new if action.action == "split" else replace(new, volume=bar.volume)

    for candles in desk.voting.candles.get(action.key, {}).values():
        candles.closed = [*map(adjusted, candles.closed)]
        if candles.forming:
            candles.forming = adjusted(candles.forming)


def publish(desk: Desk, reading: Reading) -> None:
    """Store a value of an external series if prompts show that series, and drop the values that they no longer need."""
    chart = desk.derived(PromptCharts)
    is_shown = reading.name in chart.series or reading.name in chart.optional
    if is_shown and (reading.key == MARKET or reading.key in desk.instruments):
        known = desk.voting.readings
        place = f"{reading.key}/{reading.name}"
        known[place] = _last_revisions([*known.get(place, ()), reading])


def record_number(desk: Desk, event: SeriesPublished | FundingSettled) -> None:
    """Store the value from a funding or series event, if the models' prompts show that series."""
    value = event.rate if isinstance(event, FundingSettled) else event.reading
    about = event.occurred_at
    publish(desk, Reading(key=event.key, name=event.name, about=about, observed_at=event.observed_at, value=value))


def latest(desk: Desk, instrument: InstrumentState, name: str) -> list[Reading]:
    """Return an instrument's latest values of an external series, oldest first, from live events or from
    the archive.
    """
    key = instrument.name
    quote = instrument.market.quote
    # A series that comes from quotes has only the last quote's value.
    if name in QUOTED and quote:
        _, _, _, occurred_at, observed_at, _, _ = quote
        return [Reading(key=key, name=name, about=occurred_at, observed_at=observed_at, value=of_quote(name, quote))]

    # The others are published for this instrument, or for the whole market.
    known = desk.voting.readings
    archived = readings_in(desk.series, name, instrument.index, key, desk.now)
    found = [*archived, *known.get(f"{MARKET}/{name}", ()), *known.get(f"{key}/{name}", ())]
    return found and _last_revisions(found)


def readings_in(series: Mapping[str, Published], name: str, index: int, key: str, now: int) -> list[Reading]:
    """Return the values of the external series `name` that a prompt needs, as known at `now` in ns, oldest first.

    They are those for the whole market, and for the instrument with the id `key` and this `index`.
    """
    if (rows := series.get(name)) is None:
        return []

    # Of the rows that were observed by now, only those near the latest period are needed.
    instruments = rows.instrument[: rows.observed_at.searchsorted(now, "right")]
    relevant = np.flatnonzero((instruments == index) | (instruments == EVERY_INSTRUMENT))
    about = rows.occurred_at[relevant]
    recent = relevant[about >= about.max(initial=0) - reach_ns(name)]

    return _last_revisions(
        Reading(
            key=key if instruments[i] == index else MARKET,
            name=name,
            about=rows.occurred_at.item(i),
            observed_at=rows.observed_at.item(i),
            value=rows.value.item(i),
        )
        for i in recent.tolist()
    )


def _last_revisions(readings: Iterable[Reading]) -> list[Reading]:
    """Return the last revision of each number that is within `reach_ns` of the latest, oldest first."""
    revised = [*{each.about: each for each in sorted(readings, key=_newness)}.values()]
    return [each for each in revised if revised[-1].about - each.about <= reach_ns(each.name)]


def _newness(reading: Reading) -> tuple[int, int]:
    return reading.about, reading.observed_at
