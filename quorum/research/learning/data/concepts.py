"""Examples of smart-money concepts (SMC, ICT, AMD) on a run's bars, answered by the indicators that rules use.

Each prompt states what was known before a bar, and the bar. Its answer follows from those numbers by the definitions in
docs/indicators.md, with the default settings.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping

import numpy as np

from quorum import indicators as ta
from quorum.indicators.ranges import ACCUMULATION, DISTRIBUTION, MANIPULATION
from quorum.market.frame import BAR, Frame
from quorum.research.learning.data.examples import TrainingExample
from quorum.schemas.base import NS_PER_S
from quorum.strategies.indicator_columns import IndicatorColumns

EVERY_BARS = 61
"""One bar in so many is looked at. Neighbours would repeat each other, and a prime reaches every time of day."""
SERIES = {
    "high_2": ta.previous(2, ta.high),
    "low_2": ta.previous(2, ta.low),
    "atr": ta.atr(),
    "swing_high": ta.swing_high(),
    "swing_low": ta.swing_low(),
    "sweep": ta.liquidity_sweep(),
    **{name: getattr(ta.market_structure(), name) for name in ("trend", "bos", "choch")},
    **{f"gap_{name}": getattr(ta.fair_value_gap(), name) for name in ("side", "top", "bottom")},
    **{f"block_{name}": getattr(ta.order_block(), name) for name in ("side", "top", "bottom", "retest")},
    **{f"amd_{name}": getattr(ta.amd(), name) for name in ("phase", "side", "top", "bottom")},
}
Row = Mapping[str, float]
"""A bar's `high`, `low` and `close`, and the values of `SERIES` at its close."""
Lesson = tuple[str, str] | None
"""What to ask about a bar and the answer, if the concept applies to it."""
_SIDES = {1.0: "bullish", -1.0: "bearish", 0.0: "none"}


def concept_examples(frames: Iterable[Frame], bar_s: int, source: str) -> Iterator[TrainingExample]:
    """Yield training examples that ask about smart-money concepts (SMC) in a bar, answered by Quorum's indicators.

    Only bars of `bar_s` seconds are used. `source` is the digest of the run that the data comes from.
    """
    columns: dict[int, IndicatorColumns] = {}
    for frame in frames:
        is_bar = (frame.kind == BAR) & (frame.values[:, 5] == bar_s * NS_PER_S)
        for index in np.unique(frame.instrument[is_bar]).tolist():
            rows = np.flatnonzero(is_bar & (frame.instrument == index))
            bars = frame.values[rows]
            opened_s = frame.number[rows] // NS_PER_S
            if index not in columns:
                columns[index] = IndicatorColumns(bar_s, SERIES)
            table = columns[index](np.column_stack([bars[:, :5], opened_s]))
            table |= {"high": bars[:, 1], "low": bars[:, 2], "close": bars[:, 3]}
            for i in np.flatnonzero(opened_s // bar_s % EVERY_BARS == 0).tolist():
                last, now = ({name: column.item(k) for name, column in table.items()} for k in (i - 1, i))
                if i and not np.isnan(list(last.values())).any():
                    yield from _examples(last, now, source, frame.id(rows.item(i)), frame.observed_at.item(rows[i]))


def _examples(last: Row, now: Row, source: str, event: str, at: int) -> Iterator[TrainingExample]:
    bar = f"Bar: high {now['high']:.8g}, low {now['low']:.8g}, close {now['close']:.8g}."
    for concept in CONCEPTS:
        if lesson := concept(last, now):
            prompt = f"{bar} {lesson[0]}\nAnswer:"
            answer = f" {lesson[1]}"
            yield TrainingExample(
                kind="concept", prompt=prompt, answer=answer, source=source, events=(event,), at=at, until=at
            )


def _gap(_: Row, now: Row) -> Lesson:
    above = (now["low"], now["high_2"])
    below = (now["low_2"], now["high"])
    top, bottom = max(above, below, key=lambda zone: zone[0] - zone[1])
    if top <= bottom:
        return None
    asked = (
        f"Two bars earlier: high {now['high_2']:.8g}, low {now['low_2']:.8g}. ATR {now['atr']:.4g}."
        " Is there a fair value gap?"
    )
    if (now["gap_top"], now["gap_bottom"]) != (top, bottom):
        return asked, f"No: the space from {bottom:.8g} to {top:.8g} is not over a quarter of the ATR."
    return asked, f"Yes, a {_SIDES[now['gap_side']]} one from {bottom:.8g} to {top:.8g}."


def _structure(last: Row, now: Row) -> Lesson:
    broken = now["bos"] + now["choch"]
    swept = now["sweep"]
    if bool(broken) == bool(swept):
        return None
    name, beyond = ("high", "above") if (broken or -swept) > 0 else ("low", "below")
    asked = f"Intact swing {name} {last[f'swing_{name}']:.8g}. Trend: {_SIDES[last['trend']]}. What is this bar?"
    if swept:
        return asked, f"A {_SIDES[swept]} liquidity sweep: it traded {beyond} the swing, but did not close there."
    what, how = ("change of character", "against") if now["choch"] else ("break of structure", "not against")
    return asked, f"A {_SIDES[broken]} {what}: it closed {beyond} the swing, {how} the trend."


def _block(last: Row, now: Row) -> Lesson:
    side = last["block_side"]
    top = last["block_top"]
    bottom = last["block_bottom"]
    if not side or now["bos"] or now["choch"]:  # a break replaces the block
        return None
    asked = f"A {_SIDES[side]} order block spans {bottom:.8g} to {top:.8g}. What becomes of it?"
    if not now["block_side"]:
        return asked, f"It ends: the bar closed {'below' if side > 0 else 'above'} it."
    return (asked, "It is retested: the bar reached it, and did not close beyond it.") if now["block_retest"] else None


def _cycle(last: Row, now: Row) -> Lesson:
    if last["amd_phase"] != ACCUMULATION:
        return None
    asked = f"Accumulation between {last['amd_bottom']:.8g} and {last['amd_top']:.8g}. Which AMD phase follows?"
    answers = {
        ACCUMULATION: "Still accumulation: the bar stayed inside the range.",
        MANIPULATION: "Manipulation: the bar left the range, and did not close back past its middle.",
        DISTRIBUTION: f"A {_SIDES[now['amd_side']]} distribution: the bar left the range, and closed past its middle.",
    }
    return asked, answers.get(now["amd_phase"], "None: the bar left the range on both sides.")


CONCEPTS: tuple[Callable[[Row, Row], Lesson], ...] = (_gap, _structure, _block, _cycle)
