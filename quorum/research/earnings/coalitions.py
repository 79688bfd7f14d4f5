"""Replays a run with some voters silenced, once all of them together have reproduced it. No outside model is called.

A silenced voter abstains at the moment when its answer arrived. Removing it would change what `consensus.agree` means.

The orders of two coalitions are paired by origin, instrument, side and purpose. The origin is the question whose answer
caused the order, or else its time. Ids would not do: they depend on which voter completed the quorum.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Sequence
from contextlib import closing
from decimal import Decimal
from functools import partial
from math import ulp
from operator import attrgetter
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from quorum.agents.consensus.screen import ends_question
from quorum.archive.reader.files import Place
from quorum.ledger.money import CENT, COST_STEP, add, divide, multiply, plain, quantize, subtract, total
from quorum.replay.backtest import backtest
from quorum.replay.cassette.recorded import NO_ANSWERS, Verdict
from quorum.replay.cassette.sweep_verdicts import SharedGateway
from quorum.replay.difference.changes import WhatIfChange, changed_book
from quorum.replay.difference.whatif import check_reproduced, same_sources
from quorum.replay.process_pool import DIED
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.reports.pages.compare import Finished
from quorum.reports.pages.voter_earnings import ChangedOrder, Filled
from quorum.research.experiments.sweep import SharedData, replay_each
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


class _Log:
    """Keeps the fills, the orders with their origins, each day's last equity, and when trading stopped."""

    def __init__(self) -> None:
        """Create an empty log."""
        self.fills: list[OrderFilled] = []
        self.equity: dict[int, Decimal] = {}
        self.watch = TradingWatch()
        self._placed: dict[str, tuple[str | int, int, str]] = {}
        self._answer: VerdictGiven | VerdictFailed | None = None
        """The answer that the next orders may come from."""

    def journal(self, event: Event) -> None:
        """Process an input or a derived event."""
        self.watch.apply(event)
        if type(event) is EquityMarked:
            self.equity[_day(event.observed_at)] = event.equity
        elif type(event) is OrderFilled:
            self.fills.append(event)
        elif type(event) is VerdictGiven or type(event) is VerdictFailed:
            self._answer = event
        elif type(event) is OrderRequested:
            answer = self._answer
            at = event.observed_at
            origin = answer.question if answer and answer.observed_at == at else at
            self._placed[event.id] = origin, at, event.purpose

    derived = journal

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


def play(encoded: bytes, shared: SharedData, silent: Collection[str]) -> CoalitionResult:
    """Backtest a book in which the voters in `silent` always abstain, and return its profit, orders and model costs.

    `encoded` is the book as JSON. It must come from `changed_book`, which checks its code. Raises BookError if the
    backtest fails.
    """
    book = msgspec.json.decode(encoded, type=Book)
    log = _Log()
    gateway = _Silencer(shared.answers.for_run(book), book, silent)
    if book.analysts.screen in book.analysts.models and not book.consensus.min_confidence:
        book = replace(book, consensus=replace(book.consensus, min_confidence=ulp(0.0)))  # see `_Silencer.answer`
    try:
        run = backtest(book, shared.data, gateway, sink=log)
    except QuorumError as error:
        raise BookError(f"with {', '.join(sorted(silent)) or 'no voter'} silent, the replay fails: {error}") from None
    start, end = (int(shared.frames[i].observed_at[i]) if shared.frames else run.now for i in (0, -1))
    equity = {day: value for day, value in log.equity.items() if _day(start) <= day < _day(end)}
    equity[_day(end)] = run.desk.equity()
    return CoalitionResult(
        profit=quantize(subtract(equity[_day(end)], book.cash), CENT),
        profit_until={day: float(subtract(value, book.cash)) for day, value in equity.items()},
        orders=log.filled(book.features.bar_s * NS_PER_S),
        fills=log.fills,
        bills_usd=gateway.bills_usd,
        unanswered=gateway.unanswered,
        stopped_early=log.watch.stopped_at(start, end) is not None,
    )


class _Silencer:
    """A gateway that turns the answers and failures of some voters into abstentions, and adds up the bills."""

    def __init__(self, gateway: SharedGateway, book: Book, silent: Collection[str]) -> None:
        self._gateway = gateway
        self._analysts = book.analysts
        self._silent = silent
        self.bills_usd: dict[tuple[str, int], Decimal] = defaultdict(Decimal)
        self.unanswered = Counter[tuple[str, str]]()

    def answer(self, request: VerdictRequested) -> Verdict:
        verdict = self._gateway.answer(request)
        model = request.model
        if verdict.cost_usd:
            billed = model, _day(request.observed_at)
            self.bills_usd[billed] = add(self.bills_usd[billed], verdict.cost_usd)
        if isinstance(verdict, VerdictFailed) and verdict.reason in NO_ANSWERS:
            self.unanswered[model, request.prompt_sha256] += 1
        if model not in self._silent:
            return verdict
        # A screen loses only its vote, because nobody has answered the questions that it ended. Its abstention would
        # end the others too. BUY with no confidence passes them on, and then counts as an abstention.
        passes_on = model == self._analysts.screen and not (
            isinstance(verdict, VerdictGiven) and ends_question(verdict, request, self._analysts.screen_confidence)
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


def _day(at: int) -> int:
    """Return the day of a time. Midnight belongs to the day that it ends."""
    return (at - 1) // NS_PER_DAY


Silent = frozenset[str]
"""Names a coalition by the voters that are not in it."""
NOBODY: Silent = frozenset()


def replay_coalitions(
    run: Finished, wanted: Sequence[Silent], archive: Place | None, workers: int, advance: Callable[[int], None]
) -> dict[Silent, CoalitionResult]:
    """Repeat a run once for each set of voters in `wanted`, with those voters abstaining, and once with all voting.

    Return the results by the set that abstained. `advance` is called with 1 after each backtest. Raises DivergedError
    if the backtest with all voters does not reproduce the run, and BookError if another cannot be run.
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
    with closing(replay_each(partial(play, encode(book)), order, sources, book, workers)) as plays:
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
            advance(1)
    return results
