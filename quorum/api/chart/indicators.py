"""Finds the indicators that a book's rule reads, and computes them for its chart.

They run over the whole loaded log with the rule's own code, so their values are those that the rule saw.
"""

import ast
import asyncio
from bisect import bisect_left
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple, cast

import numpy as np

from quorum import indicators as ta
from quorum.api.chart.labels import field_label, label_of, wrapped_label
from quorum.api.chart.view import timeframe_of
from quorum.connectors.keys import VENUE_PREFIX
from quorum.ledger.corporate_actions import without_splits
from quorum.market.frame import Floats, Frame
from quorum.market.periods import period_of_bars
from quorum.projection.candles import Shares
from quorum.projection.timeframes import Timeframe
from quorum.projection.timeline.timeline import Timeline
from quorum.reports.pages.chart import Box, Chart, IndicatorLine, extremes
from quorum.runtime.environment import VARIABLES
from quorum.runtime.thread_priority import yield_to_urgent_threads
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.series.define import Definition, Series
from quorum.series.graph import Graph, NodeInput
from quorum.strategies.host.errors import described
from quorum.strategies.host.inputs import Parameters
from quorum.strategies.host.loading import load_strategy
from quorum.strategies.host.playback import Playback
from quorum.strategies.library import built_in_name, file_of_rule
from quorum.strategies.runtime import require_trusted

MAX_ZONES = 150
"""Most zones of one indicator in a chart."""
LIVE_ROWS = 200
RUN_ROWS = 10_000
"""Number of market events that are evaluated at once. Between them, a live desk goes first."""
MAX_LABEL = 36
"""Length of a label beyond which an indicator goes by the name of its parameter."""
NEAR_PRICE = 0.3
"""An indicator is drawn with the prices if half of its values are within this share of the close."""
FIELDS = {
    **dict.fromkeys(("bollinger", "keltner", "donchian"), "upper middle lower"),
    **dict.fromkeys(("stochastic", "stoch_rsi"), "k d"),
    "macd": "histogram line signal",
    "aroon": "up down",
    "supertrend": "line",
    "ichimoku": "conversion base span_a span_b",
    "market_structure": "trend",
}
"""What is drawn of the indicators that have several values."""
ZONES = {
    **dict.fromkeys(("fair_value_gap", "order_block"), "side top bottom"),
    "trading_range": "active top bottom",
    "amd": "phase top bottom",
    "session": "active high low",
}
"""The field that is not 0 within a zone, and those of its edges."""
NO_PRICES = frozenset("rsi mfi adx plus_di minus_di aroon stochastic stoch_rsi cci rank local_hour score of".split())
"""What is made of these has its own pane, even if it happens to lie near the price."""
COMBINING = frozenset("_add _subtract _multiply _divide crosses sign recent score".split())
"""The series that these combine are drawn too."""
COLD = "Indicators start at the first price here. The rule had seen earlier ones, so its values may differ at first."
WITHOUT_DIVIDENDS = "Indicators are drawn from the closes. The rule reinvests dividends, so its values differ."


class DrawnIndicator(NamedTuple):
    """How one indicator is drawn on a chart: its series by field name, shown as lines or as a price zone."""

    fields: dict[str, Series]
    is_zone: bool = False
    guides: tuple[float, ...] = ()


class ChartIndicators:
    """The values of a strategy's indicators for one instrument's chart. They are extended as new events arrive."""

    def __init__(self, timeline: Timeline, instrument: str, *, is_live: bool) -> None:
        """Run the rule's file. Raises BookError unless it is trusted on this machine."""
        if not timeline.has_all_prices:
            raise BookError("only samples of the prices are known")
        self.book = timeline.book
        self.instrument = instrument
        self._is_live = is_live
        bar_s = self.book.features.bar_s
        self._names = tuple(each.id for each in self.book.instruments)
        drawn, every_s, self._reinvests_dividends = drawn_for(self.book)
        self._drawn = dict[str, DrawnIndicator]()
        self._notes = list[str]()
        for name, each in drawn.items():
            if _follows_from_prices(each, Graph(self._names, bar_s), every_s, timeline):
                self._drawn[name] = each
            else:
                self._notes.append(f"{name} is not drawn, because it is no number that the prices alone give.")
        self._notes += [COLD] if self._drawn and timeline.began_warm else []
        columns = {f"{name} {key}": one for name, each in self._drawn.items() for key, one in each.fields.items()}
        self._playback = Playback(self.book, Parameters({"": ta.close} | columns, every_s))
        self._every_s = period_of_bars(every_s or bar_s)
        self._table = np.full((2 + len(columns), 1), np.nan)
        """By bar: its end in s, its close, and each series. The first column stands for the time before any bar."""
        self._table[0] = -np.inf
        self._seq = 0
        self._lock = asyncio.Lock()

    async def draw(self, timeline: Timeline, chart: Chart) -> None:
        """Compute the indicators for any new events, in a thread, and add their lines and zones to `chart`."""
        first = timeline.priced[0]
        market = timeline.market
        async with self._lock:
            if self._drawn and self.instrument in self._names:
                read = self._names if self._playback.inputs.is_aligned else (self.instrument,)
                frame, self._seq = market.frame_after(self._seq, self._names, read)
                actions = [x for x in timeline.of(CorporateActionApplied) if x.action == "split"]
                splits = [(name, *each) for name in read for each in Shares.of(actions, name, 0).splits]
                ended = [_delisting(each) for each in timeline.of(CorporateActionApplied) if each.action == "delisting"]
                paid = [
                    _dividend(each, actions)
                    for each in timeline.of(CorporateActionApplied)
                    if each.action == "dividend"
                ]
                if paid and self._reinvests_dividends and WITHOUT_DIVIDENDS not in self._notes:
                    self._notes.append(WITHOUT_DIVIDENDS)
                if len(frame):
                    bars = timeframe_of(timeline, self.instrument, self._every_s)
                    frame = without_splits(frame, splits)
                    await asyncio.to_thread(self._advance, frame, ended + paid, bars, first // NS_PER_S)
            chart.notes += self._notes
            if chart.candles.time_s and self._table.shape[1] > 1:
                self._add_to(chart)

    def _advance(
        self, frame: Frame, actions: list[CorporateActionTaken], timeframe: Timeframe, kept_from_s: int
    ) -> None:
        playback = self._playback
        k = self._names.index(self.instrument)
        bars = playback.play(self._pieces(frame), actions)
        rows = ((bar.time, *playback.values(bar)) for bar in bars if bar.instrument == k)
        try:
            new = np.fromiter(rows, np.dtype((np.float64, len(self._table)))).T
        except Exception as error:  # noqa: BLE001 - whatever a user's indicator raises
            self._drawn = {}
            self._notes = [f"The indicators failed: {described(error)}"]
            return
        new[0] = timeframe.close_of(new[0].astype(np.int64))
        parts = self._table[:, :1], self._table[:, self._table[0] >= kept_from_s], new
        self._table = np.ascontiguousarray(np.hstack(parts))

    def _pieces(self, frame: Frame) -> Iterator[Frame]:
        step = LIVE_ROWS if self._is_live else RUN_ROWS
        for lo in range(0, len(frame), step):
            yield_to_urgent_threads()
            yield frame.cut(lo, lo + step)

    def _add_to(self, chart: Chart) -> None:
        (ends, close, *columns) = self._table
        times = np.array(chart.candles.time_s)
        before = int(ends.searchsorted(times[0], "right")) - 1
        lasts = ends.searchsorted(chart.ends_s or times + chart.interval_s, "right") - 1
        for name, each in self._drawn.items():
            own = columns[: len(each.fields)]
            columns = columns[len(each.fields) :]
            if each.is_zone:
                _add_zones(chart, name, each, *(x[before + 1 : lasts[-1] + 1] for x in (ends, *own)))
                continue
            is_price = all(map(_may_be_price, each.fields.values())) and _is_near(own[0], close)
            for n, (field, values) in enumerate(zip(each.fields, own, strict=True)):
                unit = chart.shares.unit if is_price or self._is_in_prices(f"{name} {field}") else 1.0
                is_coarse = chart.interval_s > self._every_s and len(own) == 1 and not is_price
                ranges = [extremes(pick, values, before, lasts) for pick in (np.fmin, np.fmax) if is_coarse]
                guides = np.unique(each.guides)
                drawn = ((numbers / unit).tolist() for numbers in (guides, values[lasts], *ranges))
                label = f"{name if is_price and not n else ''} {field_label(field)}".strip()
                chart.lines.append(IndicatorLine(label, "" if is_price else name, *drawn))

    def _is_in_prices(self, column: str) -> bool:
        """Return whether a column is a price of this instrument, or a distance between two, such as the ATR."""
        inputs = self._playback.inputs
        index = self._names.index(self.instrument)
        series = inputs.arguments[column]
        return isinstance(series, NodeInput) and inputs.priced_in(series, index) == index


def _follows_from_prices(drawn: DrawnIndicator, graph: Graph, every_s: int, timeline: Timeline) -> bool:
    """Return whether all fields are single numbers that need no more than the timeline's prices and series."""
    try:
        for name, series in drawn.fields.items():
            graph.add_number_series(name, series, graph.timeframe(every_s))
    except TypeError, ValueError:
        return False
    has_series = graph.series.keys() <= timeline.market.series.keys()
    return has_series and not (graph.reads("tone", "position") or graph.dividends)


def _delisting(applied: CorporateActionApplied) -> CorporateActionTaken:
    at = applied.observed_at
    return CorporateActionTaken(id=applied.cause, key=applied.key, occurred_at=at, observed_at=at, action="delisting")


def _dividend(applied: CorporateActionApplied, splits: list[CorporateActionApplied]) -> CorporateActionTaken:
    """Return a dividend per share from before all splits, as the rule counts it."""
    at = applied.observed_at
    amount = float(applied.price) * (1.0 / applied.factor - 1.0) * Shares.of(splits, applied.key, at + 1).unit
    return CorporateActionTaken(
        id=applied.cause, key=applied.key, occurred_at=at, observed_at=at, action="dividend", per_share=amount
    )


def _add_zones(chart: Chart, name: str, drawn: DrawnIndicator, *columns: Floats) -> None:
    """Add a box for each run of bars with the same zone, from the bar that confirmed it. A session's edges grow."""
    ends, key, top, bottom = np.nan_to_num(columns)
    changes = np.diff([key] if "high" in drawn.fields else [key, top, bottom], prepend=0, append=0).any(axis=0)
    edges = np.flatnonzero(changes)
    runs = np.column_stack([edges[:-1], edges[1:] - 1])[key[edges[:-1]] != 0]
    if len(runs) > MAX_ZONES:
        chart.crowded.append(name)
        return
    for lo, hi in runs:
        if "side" not in drawn.fields:
            kind = "neutral"
        elif key[lo] > 0:
            kind = "bullish"
        else:
            kind = "bearish"
        high, low = (float(each[hi] / chart.shares.unit) for each in (top, bottom))
        chart.boxes.append(Box(kind, name, _time_in(chart, ends[lo]), _time_in(chart, ends[hi]), high, low))


def _time_in(chart: Chart, end_s: float) -> int:
    """Return a time that the chart places in the candle of the bar which ends at `end_s`."""
    if not chart.ends_s:
        return int(end_s) - 1
    return chart.candles.time_s[bisect_left(chart.ends_s, end_s, hi=len(chart.ends_s) - 1)]


def _is_near(values: Floats, close: Floats) -> bool:
    values, close = (each[:: len(close) // 1_000 + 1] for each in (values, close))
    is_near = (abs(values - close) <= NEAR_PRICE * abs(close)) & (values != 1.0)  # a signal, beside EUR/USD
    return bool(2 * is_near.sum() > np.isfinite(values).sum())


def _may_be_price(value: object) -> bool:
    return not isinstance(value, Series) or (_kind(value) not in NO_PRICES and all(map(_may_be_price, value.arguments)))


def _kind(series: Series) -> str:
    return series.definition if isinstance(series.definition, str) else series.definition.name


class Drawing(NamedTuple):
    """What a book's chart shows of its rule."""

    indicators: dict[str, DrawnIndicator]
    every_s: int = 0
    """Their bar length; 0 for the book's own."""
    reinvests_dividends: bool = False
    """Whether the rule reads `adjusted_close`. That drifts away from the candles, so `close` is drawn in its place."""


def drawn_for(book: Book) -> Drawing:
    """Return the indicators to draw on a book's chart, by name.

    Raises BookError if the strategy cannot be loaded.
    """
    code = file_of_rule(book.strategy.rule)
    if code is None:
        return Drawing({})
    if code.files is not None:
        raise BookError("the file of a model loads its libraries, so the server does not run it")
    if not built_in_name(code) and any(name.startswith(VENUE_PREFIX) for name in VARIABLES):
        raise BookError(
            "this process has a venue's keys, so it runs none of your code; use `quorum serve` without them"
        )
    require_trusted(code)
    rule = cast("Definition", load_strategy(book))
    read = Parameters.of(rule, book).values
    given = {name: _of_closes(value) for name, value in read.items()}
    drawn: dict[str, DrawnIndicator] = {}
    for name, value in given.items():
        is_cross = isinstance(value, Series) and _kind(value) == "crosses"
        for n, (label, each) in enumerate(_parts(value, name)):
            own = each._replace(guides=() if n or is_cross else tuple(_guides(code.source, rule, name, given)))
            drawn[label] = own if own.guides else drawn.get(label, own)
    return Drawing(drawn, rule.every_s, reinvests_dividends=repr(given) != repr(read))


def _of_closes(value: object) -> object:
    """Return a parameter's value with `close` wherever it has `adjusted_close`."""
    if not isinstance(value, Series):
        return value
    if repr(value) == repr(ta.adjusted_close):  # `with_settings` has copied it
        return ta.close
    return Series(value.definition, tuple(map(_of_closes, value.arguments)))


def _parts(value: object, name: str) -> Iterator[tuple[str, DrawnIndicator]]:
    """Yield what shows a parameter: itself, then the indicators that it combines. An inner series has no `name`."""
    if not isinstance(value, Series) or (kind := _kind(value)) in ("position", "column"):
        return
    is_field = kind == "field" and _kind(value.arguments[0]) in (*FIELDS, *ZONES, "position", "every", "of")
    if is_field or kind in ("across", "window"):
        yield from _parts(value.arguments[0 if is_field else -1], name)
    elif kind in ("every", "of"):
        inner, detail = value.arguments
        for label, each in _parts(inner, name):
            fields = {key: Series(value.definition, (one, detail)) for key, one in each.fields.items()}
            if not (each.is_zone and kind == "of"):
                yield wrapped_label(label, value), each._replace(fields=fields)
    elif kind in COMBINING:
        yield from [(name, DrawnIndicator({"": value}))] if name and kind != "crosses" else ()
        for part in value.arguments:
            yield from _parts(part, "")
    elif kind in ("market_structure", "liquidity_sweep") and not name:  # the levels say more than another pane
        for swing in (ta.swing_high, ta.swing_low):
            yield from _parts(swing(*value.arguments), "")
    else:
        listed = (FIELDS | ZONES).get(kind, "") if value.definition is getattr(ta, kind, None) else ""
        record = getattr(value.definition, "defaults", {}).get("last")
        fields = {key: getattr(value, key) for key in listed.split() or getattr(record, "_fields", [])}
        label = label_of(value)
        is_zone = bool(listed) and kind in ZONES
        yield (
            name if name and not is_zone and len(label) > MAX_LABEL else label,
            DrawnIndicator(fields or {"": value}, is_zone),
        )


def _guides(source: str, rule: Definition, name: str, given: Mapping[str, Any]) -> Iterator[float]:
    """Yield the numbers and settings that the rule compares a parameter with, such as 30 in `strength < 30`."""
    functions = (each for each in ast.parse(source).body if getattr(each, "name", "") == rule.name)
    for node in (inner for each in functions for inner in ast.walk(each)):
        sides = [node.left, *node.comparators] if isinstance(node, ast.Compare) else []
        texts = list(map(ast.unparse, sides))
        if name in texts:
            signs = [1]
        elif f"abs({name})" in texts:
            signs = [1, -1]
        else:
            signs = []
        for side, text in zip(sides, texts, strict=True):
            number = given.get(text.removeprefix("-"), getattr(getattr(side, "operand", side), "value", None))
            if isinstance(number, int | float):
                yield from (float(sign * (-number if text[0] == "-" else number)) for sign in signs)
