"""Counts how many of the latest orders were rejected, verdicts failed, and votes ended in disagreement."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorum.agents.agent import Agent, Handler, State
from quorum.agents.breakers.board import Board
from quorum.agents.orders import Orders
from quorum.agents.rollout.agent import Rollout
from quorum.agents.rules.order import NOT_RESTING, SIGN, Order
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import BookResumed
from quorum.schemas.events.decisions import Breaker, ConsensusFailed, ConsensusReached
from quorum.schemas.events.execution import OrderAccepted, OrderFilled, OrderRejected
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven


class RatesState(State, kw_only=True):
    """By breaker, whether each of the latest outcomes was bad, oldest first."""

    outcomes: dict[Breaker, list[bool]]


class Rates(Agent[RatesState]):
    """Trips the breakers whose limit is a share of the last `rate_window` outcomes."""

    name = "rates"
    rules: tuple[Breaker, ...] = ("rejected_orders", "failed_verdicts", "disagreement")

    def __init__(self, book: Book, board: Board, orders: Orders, rollout: Rollout) -> None:
        """This agent must handle the venue's answers before `orders` does."""
        super().__init__(book, RatesState(outcomes={}))
        self._board, self._orders, self._rollout = board, orders, rollout

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for the answers of the venue and the models, votes, and the operator's reset."""
        return {
            OrderAccepted: self.on_venue_answer,
            OrderFilled: self.on_venue_answer,
            OrderRejected: self.on_venue_answer,
            VerdictGiven: self.on_verdict,
            VerdictFailed: self.on_verdict,
            ConsensusReached: self.on_vote,
            ConsensusFailed: self.on_vote,
            BookResumed: self.on_book_resumed,
        }

    def on_venue_answer(self, event: OrderAccepted | OrderFilled | OrderRejected) -> Iterable[Event]:
        """Count an order's first answer, and any rejection. Post-only orders are left out: rejections are routine."""
        order, is_bad = self._orders.known(event.order), type(event) is OrderRejected
        if order is None or order.post_only or not (is_bad or order.status == "requested"):
            return ()
        if type(event) is OrderRejected and self._is_needless(order, event.reason):
            return ()
        return self._count(event, "rejected_orders", is_bad=is_bad)

    def _is_needless(self, order: Order, reason: str) -> bool:
        """Return whether an order that reduces was rejected only because another has done its work."""
        if order.role == "entry":
            return False
        return reason == NOT_RESTING or not self._orders.open_on(order.index, -SIGN[order.side])

    def on_verdict(self, event: VerdictGiven | VerdictFailed) -> Iterable[Event]:
        """Count a model's answer, unless the model is in shadow mode."""
        if self._rollout.is_shadow(event.model, event.question):
            return ()
        return self._count(event, "failed_verdicts", is_bad=type(event) is VerdictFailed)

    def on_vote(self, event: ConsensusReached | ConsensusFailed) -> Iterable[Event]:
        """Count a vote in which enough models took a side."""
        if type(event) is ConsensusFailed and event.reason != "disagreement":
            return ()
        return self._count(event, "disagreement", is_bad=type(event) is ConsensusFailed)

    def on_book_resumed(self, event: BookResumed) -> Iterable[Event]:
        """Count from here on."""
        self.state.outcomes.clear()
        return ()

    def _count(self, event: Event, rule: Breaker, *, is_bad: bool) -> Iterable[Event]:
        limit, window = self.book.breakers.limit(rule), self.book.breakers.rate_window
        if limit is None:
            return ()
        latest = self.state.outcomes[rule] = [*self.state.outcomes.get(rule, ()), is_bad][-window:]
        rate = 100 * latest.count(True) / window  # of a full window, or the first failure would be 100 %
        return self._board.breach(event, rule, rate) if is_bad and rate > limit else ()
