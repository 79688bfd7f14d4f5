"""Replays a run with some voters silenced. No outside model is called.

A silenced voter abstains at the moment when its answer arrived. Removing it would change what `consensus.agree` means.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection
from decimal import Decimal
from math import ulp
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents.common.money import CENT, add, quantize, subtract
from quorum.agents.voting.screen import ends_question
from quorum.connectors.voters import offline_voters
from quorum.replay.backtest import Data, backtest
from quorum.replay.cassette.gateway import ReplayGateway, load_asked
from quorum.replay.cassette.recorded import NO_ANSWERS, RecordedVerdicts, Verdict
from quorum.replay.cassette.shared import SharedGateway
from quorum.replay.sweep import Sources
from quorum.reports.measures.watch import TradingWatch
from quorum.research.earnings.orders import OrderLog, Orders
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven, VerdictRequested
from quorum.storage.archive.sources import archived_inputs, open_archive


class Played(NamedTuple):
    """The result of one coalition. Days count from 1970."""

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


class Coalitions:
    """Replays coalitions of one book. The archive is decoded once, and each question is answered once."""

    def __init__(self, book: Book, sources: Sources) -> None:
        """Read the archive and the answers. `book` must come from `changed_book`, which checks its code."""
        archive = open_archive(sources.archive, book, sources.start_ns, sources.end_ns)
        self._frames, self._inputs = list(archive.frames()), list(archived_inputs(archive))
        recorded = RecordedVerdicts.load(sources.verdicts) if sources.verdicts else RecordedVerdicts()
        asked = load_asked(sources.cassette) if sources.cassette else None
        self._gateway = SharedGateway(ReplayGateway(book, recorded, offline_voters(book), asked), {})
        if book.analysts.screen in book.analysts.models and not book.consensus.min_confidence:
            book = replace(book, consensus=replace(book.consensus, min_confidence=ulp(0.0)))  # see `_Silencer.answer`
        self._book = book

    def play(self, silent: Collection[str]) -> Played:
        """Replay the book with these voters silenced. Raises StoppedError if an agent fails."""
        book, log = self._book, _Log()
        gateway = _Silencer(self._gateway, book, silent)
        run = backtest(book, Data(self._frames, self._inputs), gateway, sink=log)
        start, end = (int(self._frames[i].observed_at[i]) if self._frames else run.now for i in (0, -1))
        equity = {day: value for day, value in log.equity.items() if _day(start) <= day < _day(end)}
        equity[_day(end)] = run.desk.view.equity()
        return Played(
            profit=quantize(subtract(equity[_day(end)], book.cash), CENT),
            profit_until={day: float(subtract(value, book.cash)) for day, value in equity.items()},
            orders=log.orders.filled(),
            fills=log.orders.fills,
            bills_usd=gateway.bills_usd,
            unanswered=gateway.unanswered,
            stopped_early=log.watch.stopped_at(start, end) is not None,
        )


class _Silencer:
    """A gateway that turns the answers and failures of some voters into abstentions, and adds up the bills."""

    def __init__(self, gateway: SharedGateway, book: Book, silent: Collection[str]) -> None:
        self._gateway, self._analysts, self._silent = gateway, book.analysts, silent
        self.bills_usd: dict[tuple[str, int], Decimal] = defaultdict(Decimal)
        self.unanswered = Counter[tuple[str, str]]()

    def answer(self, request: VerdictRequested) -> Verdict:
        verdict, model = self._gateway.answer(request), request.model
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
            question=verdict.question,
            instrument=verdict.instrument,
            model=model,
            action="BUY" if passes_on else "HOLD",
            confidence=0.0,
            latency_ms=verdict.latency_ms,
        )


class _Log:
    """Keeps the orders, each day's last equity, and when trading stopped."""

    def __init__(self) -> None:
        self.orders, self.watch = OrderLog(), TradingWatch()
        self.equity: dict[int, Decimal] = {}

    def journal(self, event: Event) -> None:
        self.orders.journal(event)
        self.watch.apply(event)

    def derived(self, event: Event) -> None:
        if type(event) is EquityMarked:
            self.equity[_day(event.observed_at)] = event.equity
        else:
            self.orders.derived(event)
            self.watch.apply(event)


def _day(at: int) -> int:
    """Return the day of a time. Midnight belongs to the day that it ends."""
    return (at - 1) // NS_PER_DAY
