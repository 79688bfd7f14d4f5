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
from quorum.series.graph import Graph, NodeInput, place_of
from quorum.series.streaming import Indicators
from quorum.series.warmup import SETTLED, bars_until_warm

MIN_CANDLES = 200
MAX_CANDLES = 2_000
"""An indicator is computed from at least `MIN_CANDLES` and at most this many candles."""
_USUAL_TIMEFRAMES_S = (60, 3_600, 14_400, DAY_S, WEEK_S, MONTH_S)
_MIN_BARS_PER_LONGER_CANDLE = 5
_LONGEST_DAY_S = DAY_S + 3_600
"""A day has 25 hours when the clocks go back."""


class SlotSource(NamedTuple):
    """The data behind one placeholder of a prompt: candles, an indicator on them, or an external series."""

    slot: str
    instrument_index: int | None
    """It is None for the question's own instrument."""
    bar_s: int
    candle_count: int
    indicator: Series | None = None
    series: str = ""
    """This is the name of the external series, if the placeholder shows one."""


def placeholder_sources_of(book: Book) -> Iterator[SlotSource]:
    """Yield the data source of each placeholder (slot) for candles, an indicator or a series in a book's prompt.

    One for a longer timeframe is left out if there is none. Raises BookError if the book cannot supply any other.
    """
    instrument_names = tuple([instrument.id for instrument in book.instruments])
    for slot in book.slots:
        if not (slot.name == CANDLES or slot.is_expression):
            continue

        placeholder = "{{" + str(slot) + "}}"
        try:
            source = _slot_source(slot, instrument_names, book.features.bar_s)
        except (TypeError, ValueError, ArithmeticError) as error:
            raise BookError(f"analysts.prompt: {placeholder}: {error}") from None
        if source is None:  # it asks for the next longer timeframe, and the book's bars have none
            continue

        # The mask disguises prices by rescaling them, which cannot be done to an arbitrary external series.
        if source.series and book.analysts.mask:
            raise BookError(f"analysts.prompt: {placeholder} cannot be masked; remove it, or turn the mask off")
        yield source


@lru_cache(128)
def _slot_source(slot: Slot, instrument_names: tuple[str, ...], bar_s: int) -> SlotSource | None:
    """Return the data source of a prompt's placeholder. Raises ValueError if bars of `bar_s` cannot supply it.

    Return None if it asks for a longer timeframe, and there is none.
    """
    if slot.is_expression:
        source = _expression_source(slot.name, instrument_names, bar_s)
    else:
        # The format of a table of candles is `COUNT[,TIMEFRAME[,INSTRUMENT]]`.
        count, timeframe, instrument_name, *_ = [*slot.format.split(","), "", ""]
        instrument_index = place_of(instrument_name, instrument_names) if instrument_name else None
        if timeframe == LONGER:
            length_s = _longer_timeframe_s(bar_s)
            if length_s is None:
                return None
        else:
            length_s = seconds_of(timeframe) if timeframe else bar_s
        source = SlotSource(str(slot), instrument_index, length_s, int(count))

    if not _can_be_built(source.bar_s, bar_s):
        raise ValueError(f"bars of {source.bar_s} s cannot be built from the book's of {bar_s} s; lower features.bar_s")
    return source


def _longer_timeframe_s(bar_s: int) -> int | None:
    """Return the shortest usual timeframe that spans several bars and can be built from them, or None."""
    for length_s in _USUAL_TIMEFRAMES_S:
        if length_s >= _MIN_BARS_PER_LONGER_CANDLE * bar_s and _can_be_built(length_s, bar_s):
            return length_s
    return None


def _can_be_built(length_s: int, bar_s: int) -> bool:
    """Return whether candles of `length_s` can be built from bars of `bar_s`. Months are built from whole days."""
    is_in_months = length_s % MONTH_S == 0
    unit_s = DAY_S if is_in_months else length_s
    return length_s == bar_s or unit_s % bar_s == 0


def _expression_source(expression: str, instrument_names: tuple[str, ...], bar_s: int) -> SlotSource:
    """Return the data source of a placeholder with an indicator or an external series, such as `rsi(14).every("1h")`.

    Raises ValueError if a prompt cannot show it.
    """
    from quorum.indicators.expressions import series_of  # noqa: PLC0415 - loads every indicator

    series, instrument_index, bar_s = _split_off_modifiers(series_of(expression), instrument_names, bar_s)

    # The expression is compiled, for any one instrument, into a graph of computations that shows what it reads.
    graph = Graph(instrument_names[:1], bar_s)
    result_node = graph.add_number_series(expression, series, timeframe=0)  # 0 stands for bars of `bar_s`

    # A prompt can show an external series only by itself: with no computation on it, and no default value.
    default_by_external_series = graph.series
    external_series_defaults = list(default_by_external_series.values())
    is_plain_external_series = len(graph.nodes) == 1 and external_series_defaults == [None]
    if is_plain_external_series:
        return SlotSource(expression, instrument_index, bar_s, candle_count=0, series=graph.nodes[0].name)

    # An indicator is computed from one instrument's stored candles, so it can read nothing else.
    reads_other_instruments = graph.reads("member")
    reads_news_sentiment = graph.reads("tone")
    reads_external_series = graph.reads("published")
    reads_position_or_dividends = graph.reads("position") or graph.dividends
    if reads_other_instruments or reads_news_sentiment or reads_external_series or reads_position_or_dividends:
        raise ValueError('an indicator in a prompt reads only its own candles; a series stands alone: {{series("pe")}}')
    candle_count = _candles_needed(graph, result_node, bar_s)
    return SlotSource(expression, instrument_index, bar_s, candle_count, indicator=series)


def _split_off_modifiers(
    series: Series, instrument_names: tuple[str, ...], bar_s: int
) -> tuple[Series, int | None, int]:
    """Split an expression such as `rsi(14).every("1h").of("SPY")` into its indicator, instrument index and bar length.

    Without `.of` the index is None, and without `.every` the length is `bar_s`. Raises ValueError if either is applied
    to an input of the indicator, and not to its result.
    """
    instrument_index = None
    while series.definition in ("every", "of"):
        method = series.definition
        series, argument = series.arguments
        if method == "of":
            instrument_index = place_of(argument, instrument_names)
        else:
            bar_s = argument
    if _chooses_timeframe_or_instrument(series):
        raise ValueError(
            "`.every` and `.of` must come last in a prompt; use one slot for each timeframe and instrument"
        )
    return series, instrument_index, bar_s


def _candles_needed(graph: Graph, indicator_node: NodeInput, bar_s: int) -> int:
    """Return how many candles to store for an indicator in a prompt. Raises ValueError if it needs too many."""
    # The indicator is computed anew for each question, so its whole warm-up must be stored.
    no_price_yet = [0.0]  # for the graph's one instrument
    (warm_up_bars,) = bars_until_warm(Indicators(graph), [indicator_node], closes=no_price_yet, now_s=0)

    # An indicator that knows the time of day, such as a VWAP, needs all of a day. It is recognized by the time zone's
    # table of offsets, which it gets as `Constants`.
    reads_clock = any(type(argument) is Constants for node in graph.nodes for argument in node.arguments)
    day_bars = _LONGEST_DAY_S // bar_s if reads_clock else 0
    if max(warm_up_bars, day_bars) > MAX_CANDLES:
        raise ValueError(f'it needs more than {MAX_CANDLES:,} bars; compute it on longer ones, as with .every("1h")')

    # A smoothed indicator forgets its starting value only after several warm-ups.
    bars_until_settled = SETTLED * warm_up_bars
    return min(max(MIN_CANDLES, bars_until_settled, day_bars), MAX_CANDLES)


def _chooses_timeframe_or_instrument(operand: object) -> bool:
    """Return whether an indicator expression, or one of its inputs, uses `.every` or `.of`."""
    if not isinstance(operand, Series):
        return False
    return operand.definition in ("every", "of") or any(map(_chooses_timeframe_or_instrument, operand.arguments))


def indicator_value(indicator: Series, candles: Floats, bar_s: int) -> float | None:
    """Return an indicator's value at the last of these candles, or None if it has no finite value there."""
    try:
        value = column_of(indicator, candles, bar_s).item(-1)
    except ArithmeticError, ValueError:
        return None
    return value + 0.0 if isfinite(value) else None  # adding 0.0 turns -0.0 into 0.0
