"""Counts how many of the latest orders were rejected, verdicts failed, and votes ended in disagreement."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.common.order import NOT_RESTING, SIGN, Order
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.breakers.board import breach, sample
from quorum.schemas.base import Event
from quorum.schemas.events.decisions import Breaker, ConsensusFailed, ConsensusReached
from quorum.schemas.events.execution import OrderAccepted, OrderFilled, OrderRejected
from quorum.schemas.events.verdicts import ANALYSIS, VerdictFailed, VerdictGiven


def on_venue_answer(risk: Risk, event: OrderAccepted | OrderFilled | OrderRejected) -> Iterable[Event]:
    """Count an order's first answer, and any rejection. Post-only orders are left out: rejections are routine."""
    order, is_bad = risk.view.orders.known(event.order), type(event) is OrderRejected
    if order is None or order.post_only or not (is_bad or order.status == "requested"):
        return ()
    if type(event) is OrderRejected and _is_needless(risk, order, event.reason):
        return ()
    return _count(risk, event, "rejected_orders", is_bad=is_bad)


def _is_needless(risk: Risk, order: Order, reason: str) -> bool:
    """Return whether an order that reduces was rejected only because another has done its work."""
    if order.role == "entry":
        return False
    return reason == NOT_RESTING or not risk.view.open_on(order.index, -SIGN[order.side])


def on_verdict(risk: Risk, event: VerdictGiven | VerdictFailed) -> Iterable[Event]:
    """Count a model's answer, except an analysis or a shadow verdict."""
    if event.question.startswith(ANALYSIS) or event.model in risk.view.panel(event.question).shadows:
        return ()
    return _count(risk, event, "failed_verdicts", is_bad=type(event) is VerdictFailed)


def on_vote(risk: Risk, event: ConsensusReached | ConsensusFailed) -> Iterable[Event]:
    """Count a vote in which enough models took a side."""
    if type(event) is ConsensusFailed and event.reason != "disagreement":
        return ()
    return _count(risk, event, "disagreement", is_bad=type(event) is ConsensusFailed)


def _count(risk: Risk, event: Event, breaker: Breaker, *, is_bad: bool) -> Iterable[Event]:
    window = risk.book.breakers.rate_window
    failed = sample(risk, event, breaker, float(is_bad), window).count(1.0)
    rate = 100 * failed / window  # of a full window, or the first failure would be 100 %
    return breach(risk, event, breaker, rate) if is_bad else ()


HANDLERS = {
    **dict.fromkeys((OrderAccepted, OrderFilled, OrderRejected), on_venue_answer),
    **dict.fromkeys((VerdictGiven, VerdictFailed), on_verdict),
    **dict.fromkeys((ConsensusReached, ConsensusFailed), on_vote),
}
