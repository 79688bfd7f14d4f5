"""Estimates when indicators will have values. They do not declare that, so they are tried on invented bars."""

from collections.abc import Iterable, Sequence
from contextlib import suppress

import numpy as np

from quorum.market.bars import Candle
from quorum.market.frame import Ints
from quorum.market.periods import start_of
from quorum.series.dates import BarMaker
from quorum.series.graph import NodeInput
from quorum.series.streaming import Indicators, has_value

SETTLED = 4
"""Bars to load, as a multiple of those that an indicator needs. An average then hardly depends on its first bar."""
MAX_TRIAL_VALUES = 200_000
LEAST_TRIAL_BARS = 300
"""An estimate ends after this many values and bars, because an indicator may never get a value."""


def bars_until_warm(
    indicators: Indicators, read: Sequence[NodeInput], closes: Sequence[float], now_s: int
) -> list[int]:
    """Return, for each instrument, how many more bars must close before all the indicators in `read` have a value.

    The result is exact for indicators that count bars, and a guess for those that wait for a pattern. It is 0 only if
    they have values already. `closes` has each instrument's last price, or 0.
    """
    graph = indicators.graph
    count = len(closes)
    if all(indicators.are_ready(read, k) for k in range(count)):
        return [0] * count
    steps = _steps_until_value(indicators, closes, now_s)
    ready_at = np.zeros_like(steps)
    bar_s = graph.timeframes[0]
    for n, node in enumerate(graph.nodes):
        every_s = graph.timeframes[node.timeframe]
        start = np.maximum(_latest(node.inputs, ready_at), now_s + 1)
        further_bars = np.maximum(steps[n] - np.maximum(_latest(node.inputs, steps), 1), 0)
        ready_at[n] = np.where(steps[n], start_of(start - 1, every_s) + (further_bars + 1) * every_s, 0)
    return list(np.maximum(_latest(read, ready_at) // bar_s - now_s // bar_s, 0).tolist())


def _latest(inputs: Iterable[NodeInput], table: Ints) -> Ints:
    """Return the largest entry among some inputs, by instrument. `table` is int64[nodes, instruments]."""
    latest = np.zeros(table.shape[1], np.int64)
    for each in inputs:
        latest = np.maximum(latest, table[each.node, each.instrument if each.instrument >= 0 else slice(None)])
    return latest


def _steps_until_value(indicators: Indicators, closes: Sequence[float], now_s: int) -> Ints:
    """Return how many steps each node needs, by instrument, if a bar of every timeframe closes at each step."""
    graph = indicators.graph
    count = len(closes)
    trial = Indicators(graph)
    size = len(graph.nodes) * count
    trial.values[:size] = [x.copy() if type(x) is list else x for x in indicators.values[:size]]
    given = [NodeInput(n) for n, node in enumerate(graph.nodes) if node.kind in ("tone", "published")]
    makers = [(t, k, s, BarMaker(None, s)) for t, s in enumerate(graph.timeframes) for k in range(count)]
    steps = np.zeros(size, np.int64)
    cold = list(range(size))
    with suppress(Exception):  # a user's indicator may fail on invented prices
        for step in range(max(MAX_TRIAL_VALUES // size, LEAST_TRIAL_BARS)):
            if not (cold := [slot for slot in cold if not has_value(trial.values[slot])]):
                break
            steps[cold] += 1
            bars = [(t, k, maker.make(_invented(closes[k], now_s, s, step, k), k)) for t, k, s, maker in makers]
            for series in given:
                for _, k, bar in bars:
                    trial.values[trial.slot(series, k)] = bar.close
            trial.update(bars)
    return steps.reshape(-1, count)


def _invented(last: float, now_s: int, length_s: int, step: int, k: int) -> Candle:
    """Return a bar of a zigzag around the last price."""
    close = (last if last > 0.0 else 100.0) * (0.98 + 0.002 * abs((step + 7 * k) % 40 - 20))
    start = (now_s // length_s + step) * length_s
    return Candle(start, start + length_s, 0.9995 * close, 1.001 * close, 0.999 * close, close, 1.0 + step % 3)
