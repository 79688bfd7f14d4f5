"""Checks a strategy for randomness, unsaved state and look-ahead: by running it twice, with restarts, and on altered
later prices.

The voters are left out, so a check is free and shows what the strategy does alone.
"""

import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import pairwise, takewhile

import numpy as np
from msgspec.structs import replace

from quorum.display.formats import moment
from quorum.ledger.position import sign
from quorum.market.frame import BAR, QUOTE, Frame
from quorum.replay.backtest import Backtest, Data
from quorum.replay.settings import Sources
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.book.model import model_of
from quorum.schemas.book.voting import AnalystSettings, ConsensusSettings
from quorum.schemas.errors import ArchiveError, BookError, DivergedError, QuorumError, causes
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.weights import WeightsWanted
from quorum.strategies.confined_process import TooSlowError, bounded
from quorum.strategies.host.columns import ColumnsCaller
from quorum.strategies.host.errors import described
from quorum.strategies.host.host import CodeHost

RESTARTS = 20
"""Number of restarts after consecutive market events, and as many again spread over the data."""
FUTURE_EVENTS = EVENTS_AT_ONCE = 1_000
MAX_CPU_S = 30.0
"""Processor time for loading a file with its libraries, and for `EVENTS_AT_ONCE` market events."""
Finding = tuple[str, str]
"""A check that passed, and what it found."""


def check_book(book: Book, code: Code, market: Frame, texts: Sequence[Event]) -> Iterator[str]:
    """Run `check_rule` on a book's strategy, and yield each result as a line of text.

    It runs the book's code, so call it through `confined`.
    """
    for check, result in check_rule(book, code, market, texts):
        yield f"{check:<13} {result}"


def check_rule(book: Book, code: Code, market: Frame, texts: Sequence[Event]) -> Iterator[Finding]:
    """Test a strategy for randomness, look-ahead and unsaved state, and yield each check's name and result.

    It replays `market` and `texts` without voters: twice, with altered later prices, and with restarts. Raises
    BookError or DivergedError at the first problem.
    """
    trial = _Trial(_without_voters(book), texts)
    whole = trial.replayed(market)
    turns = [event for event in whole if isinstance(event, PositionWanted | WeightsWanted)]
    if not turns:
        raise _never_called(code, market)
    yield from _behavior(whole, turns, market)
    began = time.process_time()
    _compare(code, whole, trial.replayed(market), "on a second run; seed its random numbers, and read no clock")
    rate = len(market) / max(time.process_time() - began, 1e-6)
    yield "second run", "the same answers"
    entries = [turn for turn in turns if any(_sides(turn))] or turns
    times = sorted({entries[i].observed_at for i in (0, len(entries) // 4, len(entries) // 2)})
    cuts = np.searchsorted(market.observed_at, times, "right").tolist()
    for at, cut in zip(times, cuts, strict=True):
        for frame in (market.cut(0, cut), _altered(market.cut(0, cut + FUTURE_EVENTS), cut)):
            found = _until(trial.replayed(frame), at)
            _compare(code, _until(whole, at), found, "if later prices change; do not trade it")
    yield "look-ahead", f"none found: {2 * len(cuts)} truncated and altered futures left the past unchanged"
    restarts = {*range(cuts[0], cuts[0] + RESTARTS), *range(1, len(market), len(market) // RESTARTS + 1)}
    advice = "after a restart; keep its state in a parameter, not in a global"
    _compare(code, whole, trial.replayed(market, restarts), advice)
    yield "restarts", f"the same answers across {sum(row < len(market) for row in restarts)} snapshots and restarts"
    yield "speed", f"{rate:,.0f} market events/s, with its trades"
    if model_of(book):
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
    first = turns[0].observed_at
    sides = Counter(side for turn in turns for side in _sides(turn))
    warm_up = int(np.searchsorted(market.observed_at, first, "right"))
    entries = sum(type(event) is OrderRequested and event.role == "entry" for event in events)
    yield "warm-up", f"first answer at {moment(first)} UTC, after {warm_up:,} of {len(market):,} market events"
    yield "signals", f"{sides[1]:,} long and {sides[-1]:,} short, which led to {entries:,} entry orders"
    if not sides[1] and not sides[-1]:
        yield "note", "The rule never wanted a position here, so the checks below prove little."


class _Trial:
    """Replays a book with freshly loaded files, and collects its targets and decisions."""

    def __init__(self, book: Book, texts: Sequence[Event]) -> None:
        self._book = book
        self._texts = texts
        self._events: list[Event] = []

    def replayed(self, market: Frame, restarts: Collection[int] = ()) -> list[Event]:
        """Return the events. Before each row in `restarts`, a new host continues from a snapshot."""
        edges = sorted({*range(0, len(market), EVENTS_AT_ONCE), *(x for x in restarts if x < len(market)), len(market)})
        self._events = []
        with bounded(MAX_CPU_S):
            run = Backtest(self._book, Data((market.cut(*each) for each in pairwise(edges)), self._texts), sink=self)
        frames = iter(run)
        try:
            with bounded(MAX_CPU_S):
                run.foresee()
            foreseen = columns.foreseen if (columns := _columns_of(run)) else {}
            for row in edges:
                with bounded(MAX_CPU_S):
                    if row in restarts:
                        saved = run.strategy.snapshot()
                        run.strategy = CodeHost(run.desk)
                        run.strategy.restore(saved)
                        if (columns := _columns_of(run)) and row + 1 not in restarts:  # else it answers as it does live
                            columns.foreseen = foreseen
                    next(frames, None)
        except BookError, ArchiveError:
            raise
        except Exception as error:  # noqa: BLE001 - whatever the strategy raises
            raise _failure(error) from None
        return self._events

    def journal(self, event: Event) -> None:
        if isinstance(event, TargetsStated):
            self._events.append(event)

    def derived(self, event: Event) -> None:
        self._events.append(event)


def _columns_of(run: Backtest) -> ColumnsCaller | None:
    return run.strategy.strategy.columns if isinstance(run.strategy, CodeHost) and run.strategy.strategy else None


def _failure(error: Exception) -> QuorumError:
    """Return the error for a function that failed: a file that exceeds a limit is bad input, whatever the data."""
    reason = ": ".join([*(note.removesuffix(".") for note in getattr(error, "__notes__", ())[-1:]), described(error)])
    is_too_slow = any(isinstance(cause, TooSlowError) for cause in causes(error))
    return BookError(reason) if is_too_slow or isinstance(error, MemoryError) else DivergedError(reason)


def _altered(market: Frame, cut: int) -> Frame:
    """Return the market with other prices from row `cut` on."""
    values = market.values.copy()
    prices = np.select([market.kind == BAR, market.kind == QUOTE], [4, 2], 1)
    factors = np.random.default_rng(cut).uniform(0.98, 1.02, (len(market), 1))
    values[cut:] *= np.where(np.arange(values.shape[1]) < prices[:, None], factors, 1.0)[cut:]
    return Frame(
        market.instruments, *market.columns[:-1], values, market.ids, market.series, market.depth, market.spreads
    )


def _until(events: Sequence[Event], at: int) -> list[Event]:
    return [event for event in events if event.observed_at <= at]


def _compare(code: Code, expected: Sequence[Event], found: Sequence[Event], circumstance: str) -> None:
    if expected != found:
        differing = (one for one, other in zip(expected, found, strict=False) if one != other)
        at = next(differing, expected[-1]).observed_at
        raise DivergedError(f"{code.file}: decides differently at {moment(at)} UTC {circumstance}")


def first_events(book: Book, sources: Sources, events: int) -> tuple[Frame, list[Event]]:
    """Return the first market events of a book's period as one frame, and the texts of that time."""
    source = sources.opened(book)
    frames = []
    for frame in source.split_adjusted_frames():
        frames.append(frame)
        if sum(map(len, frames)) >= events:
            break
    market = Frame.joined(frames, source.instruments).cut(0, events)
    return market, list(takewhile(lambda text: text.observed_at <= market.observed_at[-1], source.texts()))
