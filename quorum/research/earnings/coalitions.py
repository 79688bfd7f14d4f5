"""Replays a run with some voters silenced, once all of them together have reproduced it. No outside model is called.

A silenced voter abstains at the moment when its answer arrived. Removing it would change what `consensus.agree` means.

The orders of two coalitions are paired by origin, instrument, side and purpose. The origin is the question whose answer
caused the order, or else its time. Ids would not do: they depend on which voter completed the quorum.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Generator, Sequence
from contextlib import closing
from decimal import Decimal
from functools import cache, partial
from math import ulp
from operator import attrgetter
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from quorum.agents import valuation
from quorum.agents.consensus.screen import ends_question
from quorum.archive.reader.files import Place
from quorum.ledger.money import COST_STEP, add, divide, multiply, plain, quantize, subtract, total
from quorum.market.frame import Frame
from quorum.replay.cassette.recorded import Verdict
from quorum.replay.difference.changes import WhatIfChange, changed_book
from quorum.replay.difference.rerun import OnProgress, Rerun, RerunInputs, check_reproduced, same_sources
from quorum.replay.process_pool import DIED, run_in_order
from quorum.replay.settings import Sources
from quorum.reports.measures.halts import Halts
from quorum.reports.pages.compare import Finished
from quorum.reports.pages.voter_earnings import ChangedOrder, Filled
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import BookError, QuorumError
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.execution import OrderFilled, OrderRequested, forced_by
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven, VerdictRequested

Identity = tuple[str | int, str, str, str]
Orders = dict[tuple[Identity, int], ChangedOrder]
"""Filled orders by identity and occurrence, as changes from a book that does not trade."""


def changed_orders(before: Orders, after: Orders) -> list[ChangedOrder]:
    """Return the orders that were added, removed or filled differently, by time."""
    changed = [replace(order, before=order.after, after=None) for key, order in before.items() if key not in after]
    for key, order in after.items():
        earlier = before[key].after if key in before else None
        if earlier != order.after:
            changed.append(replace(order, before=earlier))
    return sorted(changed, key=attrgetter("at"))


class CoalitionResult(NamedTuple):
    """The result of a backtest in which only a subset of the models voted. Days count from 1970."""

    profit: Decimal
    """Rounded to a cent."""
    profit_until: dict[int, float]
    """Profit up to the end of each day with an equity mark."""
    orders: Orders
    fills: list[OrderFilled]
    bills_usd: dict[tuple[str, int], Decimal]
    """By model and day."""
    unanswered: Counter[tuple[str, str]]
    """Questions without a recorded answer, by model and prompt digest."""
    stopped_early: bool


class CoalitionRerun(Rerun):
    """One backtest in which the voters in `silent` always abstain, with its bills, orders and daily equity."""

    def __init__(self, inputs: RerunInputs, silent: Collection[str]) -> None:
        super().__init__(inputs)
        self._silent = silent
        self.bills_usd: dict[tuple[str, int], Decimal] = defaultdict(Decimal)
        self.equity: dict[int, Decimal] = {}
        self.halts = Halts()
        self.start = self.end = 0
        """Times of the first and the last market data."""
        self._placed: dict[str, tuple[str | int, int, str]] = {}
        self._answer: VerdictGiven | VerdictFailed | None = None
        """The answer that the next orders may come from."""

    def answer(self, request: VerdictRequested) -> Verdict:
        """Return the recorded answer, or an abstention in place of a silent voter's answer or failure."""
        verdict = super().answer(request)
        analysts = self.inputs.book.analysts
        model = request.model
        if verdict.cost_usd:
            billed = model, _day(request.observed_at)
            self.bills_usd[billed] = add(self.bills_usd[billed], verdict.cost_usd)
        if model not in self._silent:
            return verdict

        # A screen loses only its vote, because nobody has answered the questions that it ended. Its abstention would
        # end the others too. BUY with no confidence passes them on, and then counts as an abstention.
        passes_on = model == analysts.screen and not (
            isinstance(verdict, VerdictGiven) and ends_question(verdict, request, analysts.screen_confidence)
        )
        return VerdictGiven(
            id=verdict.id,
            key=verdict.key,
            occurred_at=verdict.occurred_at,
            observed_at=verdict.observed_at,
            cause=verdict.cause,
            place=verdict.place,
            question=verdict.question,
            instrument=verdict.instrument,
            model=model,
            action="BUY" if passes_on else "HOLD",
            confidence=0.0,
            latency_ms=verdict.latency_ms,
        )

    def market(self, frame: Frame) -> None:
        self.start = self.start or frame.observed_at.item(0)
        self.end = frame.observed_at.item(-1)

    def journal(self, event: Event) -> None:
        super().journal(event)
        self.halts.apply(event)
        if type(event) is VerdictGiven or type(event) is VerdictFailed:
            self._answer = event

    def derived(self, event: Event) -> None:
        self.halts.apply(event)
        if type(event) is EquityMarked:
            self.equity[_day(event.observed_at)] = event.equity
        elif type(event) is OrderRequested:
            answer = self._answer
            at = event.observed_at
            origin = answer.question if answer and answer.observed_at == at else at
            self._placed[event.id] = origin, at, event.purpose

    def filled(self, bar_ns: int) -> Orders:
        """Return the filled orders, including the venue's own. One that no vote caused is known by its bar."""
        by_order: dict[str, list[OrderFilled]] = defaultdict(list)
        for fill in self.fills:
            by_order[fill.order].append(fill)
        orders: Orders = {}
        seen = Counter[Identity]()
        for order, fills in by_order.items():
            first = fills[0]
            origin, at, purpose = self._placed.get(order) or (first.occurred_at, first.occurred_at, forced_by(order))
            quantity = total(fill.quantity for fill in fills)
            price = divide(total(multiply(fill.quantity, fill.price) for fill in fills), quantity)
            after = Filled(plain(quantity), plain(quantize(price, COST_STEP)))
            identity = origin if isinstance(origin, str) else origin // bar_ns, first.key, first.side, purpose
            seen[identity] += 1
            orders[identity, seen[identity]] = ChangedOrder(
                id=order, at=at, instrument=first.key, side=first.side, purpose=purpose, before=None, after=after
            )
        return orders


def play(inputs: RerunInputs, silent: Collection[str]) -> CoalitionResult:
    """Backtest a run with the voters in `silent` abstaining. Raises BookError if the backtest fails."""
    book = inputs.book
    if book.analysts.screen in book.analysts.models and not book.consensus.min_confidence:
        book = replace(book, consensus=replace(book.consensus, min_confidence=ulp(0.0)))  # see `CoalitionRerun.answer`
    rerun = CoalitionRerun(inputs, silent)
    try:
        backtest = rerun.play(book, inputs.data())
    except QuorumError as error:
        raise BookError(f"with {', '.join(sorted(silent)) or 'no voter'} silent, the replay fails: {error}") from None

    start = rerun.start or backtest.now
    end = rerun.end or backtest.now
    equity = {day: value for day, value in rerun.equity.items() if _day(start) <= day < _day(end)}
    equity[_day(end)] = valuation.equity(backtest.desk)
    return CoalitionResult(
        profit=rerun.profit,
        profit_until={day: float(subtract(value, book.cash)) for day, value in equity.items()},
        orders=rerun.filled(book.features.bar_s * NS_PER_S),
        fills=rerun.fills,
        bills_usd=rerun.bills_usd,
        unanswered=rerun.unanswered,
        stopped_early=rerun.halts.stopped_at(start, end) is not None,
    )


def _day(at: int) -> int:
    """Return the day of a time. Midnight belongs to the day that it ends."""
    return (at - 1) // NS_PER_DAY


Silent = frozenset[str]
"""Names a coalition by the voters that are not in it."""
NOBODY: Silent = frozenset()


def replay_coalitions(
    run: Finished, wanted: Sequence[Silent], archive: Place | None, workers: int, on_progress: OnProgress
) -> dict[Silent, CoalitionResult]:
    """Repeat a run once for each set of voters in `wanted`, with those voters abstaining, and once with all voting.

    Return the results by the set that abstained. Raises DivergedError if the backtest with all voters does not
    reproduce the run, and BookError if another cannot be run.
    """
    book = changed_book(run.book, WhatIfChange())
    if book.analysts.screen in book.analysts.models and book.consensus.learns:
        raise BookError(
            f"{run.folder}: a screen that also votes cannot be silenced if votes are weighted or calibrated; replay the"
            f" book without {book.analysts.screen} in analysts.models, or with equal and uncalibrated votes"
        )
    if book.rollout.candidates:
        raise BookError(
            f"{run.folder}: the voters change during a rollout, so they have no fixed shares; replay the book without"
            " rollout.candidates"
        )
    order = list(dict.fromkeys((NOBODY, *wanted)))
    results: dict[Silent, CoalitionResult] = {}
    sources = same_sources(run, archive)
    with closing(_play_each(order, book, sources, workers)) as plays:
        for silent, played in zip(order, plays, strict=True):
            if played is None:
                raise QuorumError(f"a replay failed: {DIED}; use fewer workers")
            if not silent:
                check_reproduced(run, played.fills, played.profit, played.unanswered.total())
            elif unknown := played.unanswered - results[NOBODY].unanswered:
                raise BookError(
                    f"{run.folder}: with {', '.join(sorted(silent))} silent, the book asks {min(unknown)[0]} questions"
                    " that have no recorded answer, because they follow its trades; replay it with"
                    " analysts.prompt: market, and without rag.show_to_models"
                )
            results[silent] = played._replace(fills=[])  # only the check needs them, and they take the most memory
            on_progress(len(results), len(order))
    return results


def _play_each(
    order: Sequence[Silent], book: Book, sources: Sources, workers: int
) -> Generator[CoalitionResult | None]:
    """Yield each coalition's result in order; None if its process died. Each process reads the data once."""
    if workers == 1:
        inputs = RerunInputs(book, sources, in_memory=True)
        yield from (play(inputs, silent) for silent in order)
    else:
        sources.opened(book)  # fails before any process starts
        yield from run_in_order(partial(_play_in_worker, encode(book), sources), order, workers)


def _play_in_worker(book: bytes, sources: Sources, silent: Silent) -> CoalitionResult:
    return play(_inputs_of_worker(book, sources), silent)


@cache
def _inputs_of_worker(book: bytes, sources: Sources) -> RerunInputs:
    """Read the archive during a worker's first task, so that an error in it reaches the parent."""
    return RerunInputs(msgspec.json.decode(book, type=Book), sources, in_memory=True)
