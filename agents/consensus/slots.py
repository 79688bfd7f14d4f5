"""Resolves a prompt template's placeholders (slots) for candles, indicators and external series.

An indicator is computed anew from the latest candles for each question. It therefore needs no state, follows splits,
and also works on candles whose prices were disguised.
"""

from collections.abc import Iterator
from functools import lru_cache
from math import isfinite
from typing import NamedTuple

from quorum.market.frame import Floats
from quorum.market.periods import MONTH_S, WEEK_S
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.schemas.prompts import CANDLES, LONGER, Slot
from quorum.schemas.zones import DAY_S
from quorum.series.columns import column_of
from quorum.series.define import Constants, Series, seconds_of
from quorum.series.graph import Graph, place_of
from quorum.series.streaming import Indicators
from quorum.series.warmup import SETTLED, bars_until_warm

FEWEST_CANDLES = 200
MOST_CANDLES = 2_000
"""Bounds of the number of candles from which an indicator is computed."""
_LONGER_S = (60, 3_600, 14_400, DAY_S, WEEK_S)
_LONGER_BY = 5


class SlotSource(NamedTuple):
    """The data behind one placeholder of a prompt: candles, an indicator on them, or an external series."""

    slot: str
    instrument: int | None
    """Index of the instrument, if it is not the question's own."""
    bar_s: int
    candles: int
    indicator: Series | None = None
    series: str = ""


def sources_of(book: Book) -> Iterator[SlotSource]:
    """Yield the data source of each placeholder in a book's prompt. Raises BookError if the book cannot supply one."""
    for slot in book.slots:
        if slot.name == CANDLES or slot.is_expression:
            try:
                source = _source(slot, tuple([each.id for each in book.instruments]), book.features.bar_s)
            except (TypeError, ValueError, ArithmeticError) as error:
                raise BookError(f"analysts.prompt: {{{{{slot}}}}}: {error}") from None
            if source and source.series and book.analysts.mask:
                raise BookError(f"analysts.prompt: {{{{{slot}}}}} cannot be masked; remove it, or turn the mask off")
            if source:
                yield source


@lru_cache(128)
def _source(slot: Slot, instruments: tuple[str, ...], bar_s: int) -> SlotSource | None:
    """Return a slot's source; None if it asks for longer candles than any that can be built."""
    if slot.is_expression:
        source = _expression(slot.name, instruments, bar_s)
    else:
        count, timeframe, name, *_ = *slot.format.split(","), "", ""  # the timeframe and the instrument are optional
        index = place_of(name, instruments) if name else None
        # This asks for the shortest usual length that is at least `_LONGER_BY` of the book's bars.
        if timeframe == LONGER:
            longer = [
                each for each in (*_LONGER_S, MONTH_S) if each >= _LONGER_BY * bar_s and _can_be_built(each, bar_s)
            ]
            return SlotSource(str(slot), index, longer[0], int(count)) if longer else None
        source = SlotSource(str(slot), index, seconds_of(timeframe) if timeframe else bar_s, int(count))

    if not _can_be_built(source.bar_s, bar_s):
        raise ValueError(f"bars of {source.bar_s} s cannot be built from the book's of {bar_s} s; lower features.bar_s")
    return source


def _can_be_built(every_s: int, bar_s: int) -> bool:
    """Return whether candles of `every_s` seconds can be built from bars of `bar_s`. Months are built from days."""
    divided_s = every_s if every_s % MONTH_S else DAY_S
    return every_s == bar_s or divided_s % bar_s == 0


def _expression(text: str, instruments: tuple[str, ...], bar_s: int) -> SlotSource:
    """Return the source of a slot with an indicator or an external series. Raises ValueError if it is unusable."""
    from quorum.indicators.expressions import series_of  # noqa: PLC0415 - loads every indicator

    # A final `.of(...)` chooses the instrument, and `.every(...)` the length of the candles.
    series = series_of(text)
    index = None
    while series.definition in ("every", "of"):
        kind = series.definition
        series, detail = series.arguments
        if kind == "of":
            index = place_of(detail, instruments)
        else:
            bar_s = detail
    if _chooses_its_data(series):
        raise ValueError(
            "`.every` and `.of` must come last in a prompt; use one slot for each timeframe and instrument"
        )

    # The expression's graph shows what it reads. An external series stands alone in it, and needs no candles.
    graph = Graph(instruments[:1], bar_s)
    node_number = graph.number(text, series, 0)
    is_external_series = len(graph.nodes) == 1 and [*graph.series.values()] == [None]
    if is_external_series:
        return SlotSource(text, index, bar_s, 0, series=graph.nodes[0].name)
    if graph.reads("member", "tone", "published", "position") or graph.dividends:
        raise ValueError('an indicator in a prompt reads only its own candles; a series stands alone: {{series("pe")}}')

    # The indicator is computed anew for each question, so its whole warm-up must be kept.
    (needed,) = bars_until_warm(Indicators(graph), [node_number], [0.0], 0)
    reads_clock = any(type(each) is Constants for node in graph.nodes for each in node.arguments)
    bars_in_day = (DAY_S + 3_600) // bar_s if reads_clock else 0  # a VWAP needs all of a day, which may have 25 hours
    if max(needed, bars_in_day) > MOST_CANDLES:
        raise ValueError(f'it needs more than {MOST_CANDLES:,} bars; compute it on longer ones, as with .every("1h")')
    candles = min(max(FEWEST_CANDLES, SETTLED * needed, bars_in_day), MOST_CANDLES)
    return SlotSource(text, index, bar_s, candles, series)


def _chooses_its_data(value: object) -> bool:
    """Return whether a series, or one of its inputs, chooses a timeframe or an instrument."""
    return isinstance(value, Series) and (
        value.definition in ("every", "of") or any(map(_chooses_its_data, value.arguments))
    )


def value_on(indicator: Series, candles: Floats, bar_s: int) -> float | None:
    """Return an indicator's value after some candles; None if it has none."""
    try:
        value = column_of(indicator, candles, bar_s).item(-1)
    except ArithmeticError, ValueError:
        return None
    return value + 0.0 if isfinite(value) else None  # adding 0.0 turns -0.0 into 0.0
