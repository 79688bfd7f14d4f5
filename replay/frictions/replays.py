"""Replays a run under other conditions. Nothing is written, and no outside model is called.

The strategy always sees the run's own data. A friction that comes with the data is taken out at the venue.
"""

from collections.abc import Mapping
from decimal import Decimal
from functools import partial

from msgspec.structs import replace

from quorum.ledger.money import ZERO, add, divide, exact, subtract, to_tick
from quorum.market.frame import QUOTE, Frame
from quorum.replay.cassette.gateway import as_answer_to
from quorum.replay.cassette.recorded import Verdict
from quorum.replay.difference.rerun import Rerun, RerunInputs
from quorum.replay.exchange.costs import Costs
from quorum.replay.exchange.matching import Hit
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.exchange.state import Moment, Working
from quorum.replay.frictions.steps import COMMANDS, FrictionSetup
from quorum.schemas.base import Event
from quorum.schemas.book.code import Code
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.market import FundingSettled
from quorum.schemas.events.verdicts import VerdictRequested
from quorum.series.checks import Check
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.loading import load_file

Answers = dict[tuple[str, str, int, bool], Verdict]
"""By model, instrument, time, and whether it is of the second round."""


class FrictionRerun(Rerun):
    """One backtest with some frictions removed, and what the notes of the table need to know about it."""

    def __init__(self, inputs: RerunInputs, setup: FrictionSetup, given: Answers, *, is_original: bool = False) -> None:
        """Run the backtest. `given` has the answers of earlier ones, and gains the new ones. Raises QuorumError."""
        super().__init__(inputs)
        self.input_types: set[type[Event]] = set()
        self.has_quotes = self.was_short = False
        self.waited = 0
        """Number of market orders that were filled later than they were placed."""
        self._placed_at: dict[str, int] = {}
        self._given = given
        self._is_original = is_original

        book = setup.book
        data = inputs.data()
        ignored = COMMANDS - setup.commands
        obeyed = (each for each in data.inputs if type(each) not in ignored)
        exchange = SimulatedExchange if setup.pays_funding else _WithoutFunding
        venue = exchange(book, Costs if setup.pays_quoted_spread else _AtTheMiddle)
        host = partial(CodeHost, load=load_file if book.risk.code else _without_checks)
        self.play(book, data._replace(inputs=obeyed), venue, host)

    def answer(self, request: VerdictRequested) -> Verdict:
        """Return the run's answer of that moment, even if this question shows other costs or positions."""
        moment = request.model, request.instrument, request.observed_at, request.is_second_round
        if moment in self._given and not self._is_original:
            return as_answer_to(self._given[moment], request, request.prompt_sha256)
        self._given[moment] = super().answer(request)
        return self._given[moment]

    def market(self, frame: Frame) -> None:
        self.has_quotes |= QUOTE in frame.kind or frame.spreads is not None

    def journal(self, event: Event) -> None:
        super().journal(event)
        self.input_types.add(type(event))
        if type(event) is OrderFilled:
            self.waited += self._placed_at.pop(event.order, event.observed_at) < event.observed_at

    def derived(self, event: Event) -> None:
        if type(event) is OrderRequested and event.order_type == "market" and not event.auction:
            self._placed_at[event.id] = event.observed_at
        elif type(event) is PositionChanged and event.quantity < ZERO:
            self.was_short = True

    def met(self) -> FrictionSetup:
        """Return the run's setup without the frictions that never occurred, and so need no backtest."""
        return FrictionSetup(
            self.inputs.book,
            pays_funding=FundingSettled in self.input_types,
            pays_quoted_spread=self.has_quotes,
            commands=COMMANDS & self.input_types,
        )


def _without_checks(code: Code) -> Mapping[str, object]:
    """Load a strategy file that may also be the run's risk file."""
    return {name: each for name, each in load_file(code).items() if not isinstance(each, Check)}


class _WithoutFunding(SimulatedExchange):
    def on_funding(self, rate: FundingSettled) -> list[Event]:
        return super().on_funding(replace(rate, rate=0.0))


class _AtTheMiddle(Costs):
    """Fills market orders and stops halfway between bid and ask."""

    def price(self, order: Working, hit: Hit, row: Moment, at: int, /) -> Decimal:
        if row.kind == QUOTE and order.request.order_type in ("market", "stop"):
            return to_tick(divide(add(exact(row.values[0]), exact(row.values[1])), 2), None)
        if hit.half_spread and order.request.order_type in ("market", "stop"):
            return to_tick(subtract(self.reached(hit), exact(hit.half_spread)), None)
        return super().price(order, hit, row, at)
