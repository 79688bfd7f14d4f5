"""Replays a run under other conditions. Nothing is written, and no outside model is called.

The strategy always sees the run's own data. A friction that comes with the data is taken out at the venue.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from decimal import Decimal
from functools import partial
from typing import cast

from msgspec.structs import replace

from quorum.archive.reader.archive import open_archive
from quorum.archive.reader.files import Place
from quorum.ledger.money import CENT, ZERO, add, divide, exact, quantize, subtract, to_tick
from quorum.market.frame import QUOTE
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.gateway import as_answer_to
from quorum.replay.cassette.recorded import NO_ANSWERS, Verdict
from quorum.replay.cassette.sweep_verdicts import SharedAnswers
from quorum.replay.difference.changes import WhatIfChange, changed_book
from quorum.replay.difference.whatif import check_reproduced, same_sources
from quorum.replay.exchange.costs import Costs
from quorum.replay.exchange.matching import Hit
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.exchange.state import Moment, Working
from quorum.replay.frictions.steps import COMMANDS, FrictionSetup
from quorum.replay.ports import Gateway
from quorum.replay.warm_up import Past
from quorum.reports.pages.compare import Finished
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.base import Event
from quorum.schemas.book.code import Code
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.market import FundingSettled
from quorum.schemas.events.verdicts import VerdictFailed, VerdictRequested
from quorum.series.checks import Check
from quorum.strategies.host.errors import as_book_error
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.loading import load_file


class FrictionLog:
    """A minimal log of one backtest, with only what the table of friction costs needs."""

    def __init__(self) -> None:
        """Start without events."""
        self.profit = ZERO
        """Rounded to a cent."""
        self.fills: list[OrderFilled] = []
        self.inputs: set[type[Event]] = set()
        self.has_quotes = self.was_short = False
        self.waited = 0
        """Number of market orders that were filled later than they were placed."""
        self.unanswered = 0
        """Number of questions that the run did not ask, and that no recorded answer fits."""
        self._placed_at: dict[str, int] = {}

    def journal(self, event: Event) -> None:
        """Note an input event's type. Keep it if it is a fill, and count market orders that did not fill at once."""
        self.inputs.add(type(event))
        if type(event) is OrderFilled:
            self.fills.append(event)
            self.waited += self._placed_at.pop(event.order, event.observed_at) < event.observed_at

    def derived(self, event: Event) -> None:
        """Note from the desk's output when each market order was placed, and whether the book was ever short."""
        if type(event) is OrderRequested and event.order_type == "market" and not event.auction:
            self._placed_at[event.id] = event.observed_at
        elif type(event) is PositionChanged and event.quantity < ZERO:
            self.was_short = True


class Replays:
    """Repeats one backtest with some frictions removed. Each repetition reads the data and loads the strategy anew."""

    def __init__(self, run: Finished, archive: Place | None, named: Collection[Code]) -> None:
        """Find the run's inputs. Raises QuorumError if one is missing, or its code is neither trusted nor `named`."""
        self._run = run
        self._book = changed_book(run.book, WhatIfChange(), named=named)
        self._sources = sources = same_sources(run, archive)
        self._past = Past(sources.archive, self._book, sources.start_ns, leads_in=sources.leads_in)
        self._answers = _SameAnswers(SharedAnswers(sources.verdicts, sources.cassette).for_run(self._book))

    def reproduce(self) -> tuple[FrictionSetup, FrictionLog]:
        """Repeat the run, and return its conditions and its result. Raises DivergedError if it comes out otherwise."""
        played = self._play(FrictionSetup(self._book))
        check_reproduced(self._run, played.fills, played.profit, self._answers.missing)
        self._answers.is_complete = True
        return FrictionSetup(
            self._book, FundingSettled in played.inputs, played.has_quotes, COMMANDS & played.inputs
        ), played

    def under(self, conditions: FrictionSetup) -> FrictionLog:
        """Repeat the backtest under other conditions, such as without fees, and return the result.

        Call `reproduce` first. Raises QuorumError.
        """
        missing = self._answers.missing
        played = self._play(conditions)
        played.unanswered = self._answers.missing - missing
        return played

    def _play(self, conditions: FrictionSetup) -> FrictionLog:
        book = conditions.book
        sources = self._sources
        played = FrictionLog()
        archive = open_archive(sources.archive, self._book, sources.start_ns, sources.end_ns)
        data = Data.streamed(book, archive, self._past, sources.passages)
        data = data._replace(inputs=_without(data.inputs, COMMANDS - conditions.commands))
        exchange = SimulatedExchange if conditions.pays_funding else _WithoutFunding
        venue = exchange(book, Costs if conditions.pays_quoted_spread else _AtTheMiddle)
        host = partial(CodeHost, load=load_file if book.risk.code else _without_checks)
        with gc_paused(), as_book_error(str(book.strategy.rule)):
            replay = Backtest(book, data, self._answers, venue, played, host=host)
            for frame in replay:
                played.has_quotes |= QUOTE in frame.kind
        played.profit = quantize(subtract(replay.desk.equity(), book.cash), CENT)
        return played


def _without(inputs: Iterable[Event], types: Collection[type[Event]]) -> Iterator[Event]:
    return (each for each in inputs if type(each) not in types)


def _without_checks(code: Code) -> Mapping[str, object]:
    """Load a strategy file that may also be the run's risk file."""
    return {name: each for name, each in load_file(code).items() if not isinstance(each, Check)}


class _SameAnswers:
    """Gives every replay the run's answer of that moment, even if its question shows other costs or positions."""

    def __init__(self, recorded: Gateway) -> None:
        self._recorded = recorded
        self._given: dict[tuple[str, str, int, bool], Verdict] = {}
        self.is_complete = False
        """Whether the run itself has been repeated."""
        self.missing = 0
        """Number of questions that the record could not answer."""

    def answer(self, request: VerdictRequested) -> Verdict:
        moment = request.model, request.instrument, request.observed_at, request.is_second_round
        if self.is_complete and (given := self._given.get(moment)):
            return as_answer_to(given, request, request.prompt_sha256)
        verdict = self._given[moment] = cast("Verdict", self._recorded.answer(request))
        self.missing += type(verdict) is VerdictFailed and verdict.reason in NO_ANSWERS
        return verdict


class _WithoutFunding(SimulatedExchange):
    def on_funding(self, rate: FundingSettled) -> list[Event]:
        return super().on_funding(replace(rate, rate=0.0))


class _AtTheMiddle(Costs):
    """Fills market orders and stops halfway between bid and ask."""

    def price(self, order: Working, hit: Hit, row: Moment, at: int, /) -> Decimal:
        if row.kind == QUOTE and order.request.order_type in ("market", "stop"):
            return to_tick(divide(add(exact(row.values[0]), exact(row.values[1])), 2), None)
        return super().price(order, hit, row, at)
