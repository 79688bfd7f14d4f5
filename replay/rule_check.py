"""Tries a book's own rule on market data: replayed whole, step by step, resumed, compiled, and with other futures.

The models are left out, so a check is free and shows what the rule does alone.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise, takewhile
from pathlib import Path
from timeit import repeat, timeit

import numpy as np
from msgspec.structs import replace

from quorum.agents.common.frame import BAR, QUOTE, Floats, Frame
from quorum.agents.common.position import sign
from quorum.agents.series.checks import Check
from quorum.agents.series.evaluate import Evaluate, Interpreter, Results, Runtime
from quorum.agents.series.graph import Graph
from quorum.agents.series.loading import graph_of
from quorum.archive.reader.archive import open_archive
from quorum.display.formats import moment
from quorum.replay.backtest import Backtest, Data
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import AnalystSettings, Book, ConsensusSettings
from quorum.schemas.book.code import Code
from quorum.schemas.book.model import model_of
from quorum.schemas.errors import BookError, DivergedError, QuorumError, StoppedError
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.predictions import LATENCY_NS
from quorum.schemas.events.weights import WeightsWanted
from quorum.strategies.compile import Compiled
from quorum.strategies.confined_process import TOO_SLOW, bounded
from quorum.strategies.guards import TOO_LONG, TOO_LONG_NESTED
from quorum.strategies.load import load
from quorum.strategies.model.features import FeatureRows, complete
from quorum.strategies.model.predictor import BatchPredictor
from quorum.strategies.runtime import check_code

SINGLE_STEPS = 500
"""Number of market events that are replayed one by one, each after a snapshot and a restart."""
SINGLE_ROWS = 200
"""Replaces a replay's `SPOT_CHECKS` of a model."""
FIRST_EVENTS = FUTURE_EVENTS = 1_000
MAX_CPU_S, MAX_CPU_S_PER_BAR = 3.0, 0.002
MAX_MODEL_CPU_S = 30.0
"""Replaces MAX_CPU_S for a model, whose libraries may take long to import, and for one call of a portfolio."""
MAX_MEMORY = 1 << 30
Finding = tuple[str, str]
"""A check that passed, and what it found."""


def check_book(book: Book, code: Code, market: Frame, texts: Sequence[Event]) -> Iterator[str]:
    """Yield a line for each check of a book's rule or model. It runs their code, so call it through `confined`."""
    with bounded(MAX_CPU_S, MAX_MEMORY):
        check_code(book)
    for check, result in check_model(book, code, market) if model_of(book) else check_rule(book, code, market, texts):
        yield f"{check:<13} {result}"


def check_rule(book: Book, code: Code, market: Frame, texts: Sequence[Event]) -> Iterator[Finding]:
    """Yield each check of a rule as it passes. Raises BookError or DivergedError at the first problem."""
    with bounded(MAX_CPU_S, MAX_MEMORY):
        graph = graph_of(book, code, load(code))
    yield "purity", f"no clock, files, network or randomness; state: {graph.initial().size:,} numbers"
    book = _without_voters(book)
    plain = _Trial(book, texts, Interpreter)
    whole = plain.replayed([market])
    plain_rate = plain.bars_per_s()
    turns = [event for event in whole if isinstance(event, PositionWanted | WeightsWanted)]
    if not turns:
        raise _never_called(code, market)
    yield from _behavior(whole, turns, market)
    entries = [turn for turn in turns if any(_sides(turn))] or turns
    times = sorted({entries[i].observed_at for i in (0, len(entries) // 4, len(entries) // 2)})
    cuts = np.searchsorted(market.observed_at, times, "right").tolist()
    for at, cut in zip(times, cuts, strict=True):
        for frame in (market.cut(0, cut), _altered(market.cut(0, cut + FUTURE_EVENTS), cut)):
            _compare(code, _until(whole, at), _until(plain.replayed([frame]), at), "if later prices change")
    yield "look-ahead", f"none: {2 * len(cuts)} truncated and altered futures left the past unchanged"
    first = max(0, cuts[0] - SINGLE_STEPS // 2)
    edges = sorted({0, *range(first, min(first + SINGLE_STEPS, len(market))), len(market)})
    _compare(code, whole, plain.replayed(market.cut(*each) for each in pairwise(edges)), "one event at a time")
    yield "single steps", f"equal to the whole replay, across {len(edges) - 2:,} snapshots and restarts"
    speed = f"{plain_rate:,.0f} bars/s in plain Python"
    if reason := Compiled(graph).compile():
        yield "compiled", f"no: {reason}"
    else:
        compiled = _Trial(book, texts, Compiled)
        _compare(code, whole, compiled.replayed([market]), "when compiled")
        yield "compiled", "yes, with the same results"
        speed += f", {compiled.bars_per_s():,.0f} compiled"
    yield "speed", f"{speed} ({'the' if book.has_portfolio else 'the rule and its'} indicators alone)"


def check_model(book: Book, code: Code, market: Frame) -> Iterator[Finding]:
    """Yield each check of a `@model` as it passes. Raises BookError or DivergedError at the first problem."""
    with bounded(MAX_MODEL_CPU_S):
        BatchPredictor(book, code, 1).answers(market.cut(0, min(len(market), FIRST_EVENTS)))  # ends a hang early
    predictor = BatchPredictor(book, code, SINGLE_ROWS)
    yield "model", f"loaded; its features are: {', '.join(predictor.features.names) or 'only the bar'}"
    whole = _Trial(_without_voters(book), (), Interpreter).replayed([market], predictor)
    turns = [event for event in whole if type(event) is PositionWanted]
    if not turns:
        raise _never_called(code, market)
    yield from _behavior(whole, turns, market)
    rows, again = (complete(FeatureRows(book, code, may_compile=True).advance(market)) for _ in range(2))
    if not np.array_equal(rows, again):
        raise DivergedError(f"{code.file}: its features differ the second time; keep an indicator's state in `last`")
    yield "look-ahead", f"none found: {len(rows):,} rows got the same answer in other batches, a sample alone"
    batch_s = timeit(lambda: predictor.fitted.positions(rows), number=1)
    row_ms = 1e3 * np.median(repeat(lambda: predictor.fitted.positions(rows[-1:]), number=1, repeat=21))
    yield "speed", f"{len(rows) / batch_s:,.0f} rows/s in a batch, {row_ms:.2f} ms for one (the model alone)"
    if row_ms * len(book.instruments) > (assumed_ms := LATENCY_NS // NS_PER_MS):
        yield "note", f"Live answers will come later than the {assumed_ms} ms that a replay assumes."
    yield "note", "No check can tell whether the model was trained on the period that you replay."


def _without_voters(book: Book) -> Book:
    alone = replace(book.strategy, mode="advisory")
    return replace(book, strategy=alone, analysts=AnalystSettings(), consensus=ConsensusSettings(), models={})


def _never_called(code: Code, market: Frame) -> DivergedError:
    return DivergedError(
        f"{code.file}: the rule was never called, because an indicator had no value after {len(market):,} market"
        " events; check a book with a longer archive, raise --events, or shorten its periods"
    )


def _sides(turn: PositionWanted | WeightsWanted) -> Iterable[int]:
    return map(sign, turn.weights.values() if isinstance(turn, WeightsWanted) else [turn.position])


def _behavior(
    events: Sequence[Event], turns: Sequence[PositionWanted | WeightsWanted], market: Frame
) -> Iterator[Finding]:
    first, sides = turns[0].observed_at, Counter(side for turn in turns for side in _sides(turn))
    warm_up = int(np.searchsorted(market.observed_at, first, "right"))
    entries = sum(type(event) is OrderRequested and event.role == "entry" for event in events)
    yield "warm-up", f"first answer at {moment(first)} UTC, after {warm_up:,} of {len(market):,} market events"
    yield "signals", f"{sides[1]:,} long and {sides[-1]:,} short, which led to {entries:,} entry orders"
    if not sides[1] and not sides[-1]:
        yield "note", "The rule never wanted a position here, so the checks below prove little."


class _Trial:
    """Replays a book with one way of evaluating its rule, and measures the time that this takes."""

    def __init__(self, book: Book, texts: Sequence[Event], evaluator: Callable[[Graph], Evaluate]) -> None:
        self._book, self._texts, self._evaluator = book, texts, evaluator
        self._events: list[Event] = []
        self._bars, self._cpu_ns = 0, 1

    def replayed(self, frames: Iterable[Frame], predictor: BatchPredictor | None = None) -> list[Event]:
        """Return the derived events. The desk is restored from its snapshot after every frame."""
        book, self._events = self._book, []
        runtime = Runtime(_with_bounded_checks, self._measured)
        run = Backtest(book, Data(frames, self._texts), sink=self, runtime=runtime, predictor=lambda _: predictor)
        if (portfolio := run.desk.strategy.portfolio) and portfolio[0]:
            portfolio[0].function = bounded(MAX_MODEL_CPU_S, MAX_MEMORY)(portfolio[0].function)
        try:
            with gc_paused():
                for _ in run:
                    run.desk.restore(run.desk.snapshot())
        except StoppedError as error:
            raise _failure(error.reason) from None
        return self._events

    def bars_per_s(self) -> float:
        return 1e9 * self._bars / self._cpu_ns

    def journal(self, event: Event) -> None:
        """Ignore an input."""

    def derived(self, event: Event) -> None:
        self._events.append(event)

    def _measured(self, graph: Graph) -> Evaluate:
        evaluate = self._evaluator(graph)

        def measured(bars: Floats, state: Floats) -> Results:
            with bounded(MAX_CPU_S + MAX_CPU_S_PER_BAR * len(bars), MAX_MEMORY):
                began = time.thread_time_ns()
                results = evaluate(bars, state)
                self._cpu_ns += time.thread_time_ns() - began
            self._bars += len(bars)
            return results

        return measured


def _with_bounded_checks(code: Code) -> Mapping[str, object]:
    """Return what a file defines, with limits on each call of its risk checks and breakers."""
    limited = bounded(MAX_CPU_S, MAX_MEMORY)
    return {name: Check(x.role, limited(x.function)) if type(x) is Check else x for name, x in load(code).items()}


def _failure(reason: str) -> QuorumError:
    """Return the error for a function that failed: a file that exceeds a limit is bad input, whatever the data."""
    is_excessive = any(limit in reason for limit in (TOO_LONG, TOO_LONG_NESTED, TOO_SLOW, "MemoryError"))
    return BookError(reason) if is_excessive else DivergedError(reason)


def _altered(market: Frame, cut: int) -> Frame:
    """Return the market with other prices from row `cut` on."""
    values = market.values.copy()
    prices = np.select([market.kind == BAR, market.kind == QUOTE], [4, 2], 1)
    factors = np.random.default_rng(cut).uniform(0.98, 1.02, (len(market), 1))
    values[cut:] *= np.where(np.arange(values.shape[1]) < prices[:, None], factors, 1.0)[cut:]
    return Frame(market.instruments, *market.columns[:-1], values, market.ids, market.series, market.depth)


def _until(events: Sequence[Event], at: int) -> list[Event]:
    return [event for event in events if event.observed_at <= at]


def _compare(code: Code, expected: Sequence[Event], found: Sequence[Event], circumstance: str) -> None:
    if expected != found:
        differing = (one for one, other in zip(expected, found, strict=False) if one != other)
        at = next(differing, expected[-1]).observed_at
        raise DivergedError(f"{code.file}: decides differently at {moment(at)} UTC {circumstance}; do not trade it")


def first_events(book: Book, place: Path | str, events: int) -> tuple[Frame, list[Event]]:
    """Return an archive's first market events as one frame, and the texts of that time."""
    source, frames = open_archive(place, book, None, None), []
    for frame in source.unsplit_frames():
        frames.append(frame)
        if sum(map(len, frames)) >= events:
            break
    market = Frame.joined(frames, source.instruments).cut(0, events)
    return market, list(takewhile(lambda text: text.observed_at <= market.observed_at[-1], source.texts()))
