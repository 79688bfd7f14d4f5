"""Estimates when a rule's indicators will have values, and starts them from history. The rule itself is never called.

History may span years of bars of many instruments. So the operator's machine computes the indicators, and the journal
carries their state, whose size is bounded.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import chain, pairwise

import msgspec
import numpy as np

from quorum.agents.common.actions import delisting_times, dividends_among
from quorum.agents.common.frame import Floats, Frame, Ints, index_of
from quorum.agents.common.periods import current_start, start_of
from quorum.agents.common.snapshot import NEVER
from quorum.agents.series import bars as b
from quorum.agents.series.evaluate import SHOWN, Evaluate, Interpreter
from quorum.agents.series.graph import Graph, Input, Node
from quorum.agents.series.published import ABOUT
from quorum.schemas.events.actions import ActionTaken

_ALL = slice(None)
SETTLED = 4
"""Bars to load, as a multiple of those that an indicator needs. An average then hardly depends on its first bar."""
TRIAL_BARS = 64
"""Number of invented bars that an estimate tries at once."""
MAX_TRIAL_VALUES = 200_000
"""Maximum number of values that an estimate computes, because an indicator may never get one."""


class _Learned(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Content of `HistoryGiven.series`: a graph's state and its forming bars, both flattened."""

    keys: tuple[str, ...]
    instruments: tuple[str, ...]
    values: list[float]
    forming: list[float]


def is_warm(graph: Graph, values: Floats, among: np.ndarray | slice = _ALL) -> bool:
    """Return whether all inputs of the rule have a value, for every instrument or for those `among`."""
    return not _latest(graph, graph.nodes[-1], np.isnan(values[:, graph.offsets[:-2]]).astype(np.int64))[among].any()


def bars_until_warm(graph: Graph, values: Floats, forming: Floats, now_s: int) -> Ints:
    """Return how many of the book's bars must close until all inputs of the rule have a value, by instrument.

    Indicators do not declare that, so they are tried on invented bars. The result is exact for those that count bars,
    and a guess for those that wait for a pattern. It is 0 only if the inputs have values.
    """
    bar_s, steps = graph.timeframes[0], _steps_without_value(graph, values, forming, now_s)
    ready_at = np.zeros_like(steps)
    for n, node in enumerate(graph.nodes[:-1]):
        every_s = graph.timeframes[node.timeframe]
        start = np.maximum(_latest(graph, node, ready_at), now_s + 1)
        own_bars = np.maximum(steps[:, n] - _latest(graph, node, steps), 0)
        at = start_of.plain(start - 1, every_s) + (own_bars + 1) * every_s
        ready_at[:, n] = np.where(np.isnan(values[:, graph.offsets[n]]), at, 0)
    return np.maximum(_latest(graph, graph.nodes[-1], ready_at) // bar_s - now_s // bar_s, 0)


def _latest(graph: Graph, node: Node, table: Ints) -> Ints:
    """Return the largest entry among a node's inputs, by instrument. `table` is int64[instruments, nodes]."""
    latest = np.zeros(graph.instruments, np.int64)
    for each in graph.awaited(node):
        latest = np.maximum(latest, table[each.instrument if each.instrument >= 0 else slice(None), each.node])
    return latest


def _steps_without_value(graph: Graph, values: Floats, forming: Floats, now_s: int) -> Ints:
    """Return for how many steps each node stays without a value, if a bar of every timeframe closes at each step."""
    nodes, shown = list(graph.nodes[:-1]), []
    for n, node in enumerate(graph.nodes[:-1]):
        shown.append((node.name, Input(n if node.is_number else len(nodes))))
        if not node.is_number:
            nodes.append(Node("field", node.name, 0, (Input(n), 0)))
    trial = replace(graph, nodes=(*nodes, Node("table", "table", 0, ())), shown=tuple(shown))
    state, evaluate, width = trial.initial(), Interpreter(trial), graph.offsets[-2]
    state[:, :width] = values[:, :width]
    steps = np.zeros((graph.instruments, len(shown)), np.int64)
    for first in range(0, MAX_TRIAL_VALUES // (len(trial.nodes) * graph.instruments), TRIAL_BARS):
        if is_warm(graph, state):
            break
        results = evaluate(_invented(graph, forming[0, :, b.CLOSE], now_s, first), state)
        steps += np.count_nonzero(np.isnan(results.table[:, SHOWN:]).reshape(-1, *steps.shape), axis=0)
        if results.failure:
            break
    return steps


def _invented(graph: Graph, closes: Floats, now_s: int, first: int) -> Floats:
    """Return the bars of the steps from `first` on. Prices zigzag around the last closes."""
    step, timeframe, k = np.indices((TRIAL_BARS, len(graph.timeframes), graph.instruments)).reshape(3, -1)
    step, every_s = step + first, np.array(graph.timeframes)[timeframe]
    close = np.where(closes > 0.0, closes, 100.0)[k] * (0.98 + 0.002 * np.abs((step + 7 * k) % 40 - 20))
    bars = np.zeros((len(step), b.WIDTH + len(graph.series)))
    bars[:, b.WIDTH :] = close[:, None]
    bars[:, : b.VOLUME], bars[:, b.VOLUME] = close[:, None] * (0.9995, 1.001, 0.999, 1.0), 1.0 + step % 3
    bars[:, b.TIME] = (now_s // every_s + step) * every_s
    bars[:, b.STEP], bars[:, b.TIMEFRAME], bars[:, b.INSTRUMENT] = step, timeframe, k
    return bars


def without_rule(graph: Graph) -> Graph:
    """Return a graph that computes the same indicators, but does not call the rule."""
    return replace(graph, nodes=(*graph.nodes[:-1], graph.nodes[-1]._replace(kind="table")))


def advance(
    graph: Graph, evaluate: Evaluate, frames: Iterable[Frame], actions: Sequence[ActionTaken], now: int
) -> tuple[Floats, Floats]:
    """Return a graph's values and forming bars at `now`, after this data. Raises ValueError if an indicator fails."""
    values, forming, rest = graph.initial(), graph.nothing_forming(), filter(len, frames)
    if (first := next(rest, None)) is None:
        return values, forming
    unpaid = [*dividends_among(() if graph.dividends is None else actions)]
    delisted_at = delisting_times((e for e in actions if e.observed_at >= first.observed_at[0]), first.instruments)

    def pay_before(time: int) -> None:
        while unpaid and unpaid[-1][1] < time:
            key, _, dividend = unpaid.pop()
            graph.pay(index_of(first.instruments)[key], dividend, values, forming)

    for frame in chain([first], rest):
        cuts = frame.observed_at.searchsorted([at for _, at, _ in unpaid], "right").tolist()
        for lo, hi in pairwise(sorted({0, *cuts, len(frame)})):
            pay_before(frame.observed_at.item(lo))
            _compute(evaluate, graph.bars_in_time(frame.cut(lo, hi), forming, delisted_at), values)
    _compute(evaluate, graph.bars_overdue_at(now, first.series, forming, delisted_at), values)
    pay_before(NEVER)
    if graph.series:  # numbers may have been published after the last bar
        graph.with_series(np.zeros((1, b.WIDTH)), np.array([NEVER]), first.series, forming)
    graph.forget_delisted(delisted_at, values, forming)
    return values, forming


def _compute(evaluate: Evaluate, parts: Iterable[tuple[Floats, int]], values: Floats) -> None:
    for bars, _ in parts:
        if failure := evaluate(bars, values).failure:
            raise ValueError(failure)


def learned(
    graph: Graph, instruments: Sequence[str], frames: Iterable[Frame], actions: Sequence[ActionTaken], now: int
) -> bytes:
    """Return the state of a rule's indicators after this market data. Raises ValueError if one of them fails."""
    values, forming = advance(graph, Interpreter(without_rule(graph)), frames, actions, now)
    state = _Learned(graph.keys, tuple(instruments), values.ravel().tolist(), forming.ravel().tolist())
    return msgspec.msgpack.encode(state)


def adopt(graph: Graph, instruments: Sequence[str], series: bytes, state: tuple[Floats, Floats], now_s: int) -> None:
    """Update a graph's values and forming bars from `learned`, for each instrument whose wait it shortens.

    An instrument takes all indicators or none, because they depend on each other. Raises ValueError or
    msgspec.DecodeError, and changes nothing, if the series belong to other settings.
    """
    (values, forming), given = state, msgspec.msgpack.decode(series, type=_Learned)
    past, past_forming = np.reshape(given.values, values.shape), np.reshape(given.forming, forming.shape)
    is_valid = np.isfinite(past_forming).all() and not np.isinf(past).any()
    if not is_valid or (given.keys, given.instruments) != (graph.keys, tuple(instruments)):
        raise ValueError("the series do not fit the rule")
    gains = bars_until_warm(graph, past, forming, now_s) < bars_until_warm(graph, values, forming, now_s)
    for n in range(len(graph.nodes) - 1):
        if n not in (graph.memory, graph.position):
            columns = slice(graph.offsets[n], graph.offsets[n + 1])
            values[gains, columns] = past[gains, columns]
    if graph.dividends is not None:  # a dividend may come before the first live price
        unpriced = gains & (forming[0, :, b.CLOSE] == 0.0)
        forming[0, unpriced, b.CLOSE] = past_forming[0, unpriced, b.CLOSE]
    done_until = np.minimum(past_forming[0, gains, b.DONE_UNTIL], now_s)  # a feed may repeat the newest bars
    forming[0, gains, b.DONE_UNTIL] = np.maximum(forming[0, gains, b.DONE_UNTIL], done_until)
    for known, earlier in zip(graph.known(forming).values(), graph.known(past_forming).values(), strict=True):
        is_newer = earlier[:, ABOUT] > known[:, ABOUT]
        known[is_newer, : ABOUT + 1] = earlier[is_newer, : ABOUT + 1]
    for stage, every_s in enumerate(graph.timeframes[1:], 2):
        starts = [current_start(graph.periods[stage - 1], k, now_s, every_s) for k in range(graph.instruments)]
        is_current = gains & (past_forming[stage, :, b.TIME] == starts)  # the rule must not see a bar of the past
        forming[stage, is_current] = past_forming[stage, is_current]
