"""Builders for answers of models, strategies and the venue, by default observed at the time of the request."""

from decimal import Decimal
from typing import Any

from quorum.schemas.base import derived_id
from quorum.schemas.events.decisions import ConsensusReached, TradeApproved, TradeProposed
from quorum.schemas.events.execution import (
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
)
from quorum.schemas.events.targets import Leg, Levels, Target, TargetsStated
from quorum.schemas.events.verdicts import (
    FailReason,
    QuestionAsked,
    QuestionEvent,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
)
from tests.support.agents.builders import BTC, at, make_input

# Models


def verdict(
    request: VerdictRequested,
    action: str = "BUY",
    minutes: float | None = None,
    confidence: float = 1.0,
    **overrides: Any,
) -> VerdictGiven:
    """Return a model's answer to a request."""
    when = request.observed_at if minutes is None else at(minutes)
    fields: dict[str, Any] = {
        "id": f"verdict/{request.id}",
        "key": request.instrument,
        "occurred_at": when,
        "observed_at": when,
        "cause": request.id,
        "question": request.question,
        "instrument": request.instrument,
        "model": request.model,
        "action": action,
        "confidence": confidence,
    }
    return VerdictGiven(**(fields | overrides))


def no_verdict(
    request: VerdictRequested, reason: FailReason = "timeout", minutes: float | None = None, detail: str = ""
) -> VerdictFailed:
    """Return a model's failure to answer a request."""
    when = request.observed_at if minutes is None else at(minutes)
    return VerdictFailed(
        id=f"failure/{request.id}",
        key=request.instrument,
        occurred_at=when,
        observed_at=when,
        cause=request.id,
        question=request.question,
        instrument=request.instrument,
        model=request.model,
        reason=reason,
        detail=detail,
    )


def vote(minutes: float, action: str, key: str = BTC, confidence: float = 1.0, **overrides: Any) -> ConsensusReached:
    """Return a consensus as if models had been asked."""
    fields: dict[str, Any] = {
        "instrument": key,
        "question": f"q-{minutes}",
        "action": action,
        "confidence": confidence,
        "agree": 2,
        "of": 3,
        "votes": (),
    }
    return make_input(ConsensusReached, minutes, key, **(fields | overrides))


# Strategies


def stated(minutes: float, *targets: Target, **fields: Any) -> TargetsStated:
    """Return a strategy's answer. Unless `fields` say what it saw, a scene lets it have seen everything."""
    when = at(minutes)
    ident = derived_id(repr((minutes, targets, fields)), "targets", 0)
    return TargetsStated(id=ident, key="book", occurred_at=when, observed_at=when, targets=targets, **fields)


def wants(
    minutes: float,
    position: str | float,
    key: str = BTC,
    *,
    limit: float | None = None,
    trigger: float | None = None,
    **levels: float | None,
) -> TargetsStated:
    """Return the target to be long, short or flat, or to hold a signed fraction. `levels` are those of `Levels`."""
    size = {"long": 1.0, "short": -1.0, "flat": 0.0}[position] if isinstance(position, str) else float(position)
    leg = Leg(size=size, limit=limit, trigger=trigger, levels=Levels(**levels) if levels else None)
    return stated(minutes, Target(instrument=key, legs=(leg,), reason="test"))


def wants_weights(minutes: float, weights: dict[str, float], **fields: Any) -> TargetsStated:
    """Return the targets to hold these shares of equity."""
    targets = (Target(instrument=key, legs=(Leg(size=float(weight)),)) for key, weight in weights.items())
    return stated(minutes, *targets, unit="weight", **fields)


# The desk, for tests of what reads its log


def proposal(minutes: float, target: str, price: float, key: str = BTC, **overrides: Any) -> TradeProposed:
    """Return a proposal as if the strategy had made it."""
    fields: dict[str, Any] = {
        "instrument": key,
        "mode": "consensus",
        "target": target,
        "conviction": 1.0,
        "price": price,
        "reason": "test",
    }
    return make_input(TradeProposed, minutes, key, **(fields | overrides))


def approval(
    minutes: float,
    side: str,
    quantity: str,
    price: str = "100",
    key: str = BTC,
    **overrides: Any,
) -> TradeApproved:
    """Return an approval as if risk had granted it."""
    fields: dict[str, Any] = {
        "instrument": key,
        "proposal": "a proposal",
        "side": side,
        "quantity": Decimal(quantity),
        "price": Decimal(price),
        "reduce_only": False,
    }
    return make_input(TradeApproved, minutes, key, **(fields | overrides))


# The venue


def accepted(order: OrderRequested, minutes: float | None = None) -> OrderAccepted:
    """Return the venue's acceptance of an order."""
    when = order.observed_at if minutes is None else at(minutes)
    return OrderAccepted(
        id=f"accepted/{order.id}", key=order.instrument, occurred_at=when, observed_at=when, order=order.id
    )


def filled(
    order: OrderRequested,
    price: float | str,
    quantity: str | Decimal | None = None,
    minutes: float | None = None,
    fee: str = "0",
    number: int = 0,
) -> OrderFilled:
    """Return a fill of an order, complete unless a quantity is given."""
    when = order.observed_at if minutes is None else at(minutes)
    size = order.quantity if quantity is None else Decimal(quantity)
    return OrderFilled(
        id=f"fill/{order.id}/{number}",
        key=order.instrument,
        occurred_at=when,
        observed_at=when,
        order=order.id,
        side=order.side,
        quantity=size,
        price=Decimal(str(price)),
        fee=Decimal(fee),
        leaves_quantity=max(order.quantity - size, Decimal(0)),
    )


def canceled(order: OrderRequested, minutes: float | None = None) -> OrderCanceled:
    """Return the event that the rest of an order was canceled."""
    when = order.observed_at if minutes is None else at(minutes)
    return OrderCanceled(
        id=f"canceled/{order.id}", key=order.instrument, occurred_at=when, observed_at=when, order=order.id
    )


def rejected(order: OrderRequested, minutes: float | None = None) -> OrderRejected:
    """Return the venue's rejection of an order."""
    when = order.observed_at if minutes is None else at(minutes)
    return OrderRejected(
        id=f"rejected/{order.id}",
        key=order.instrument,
        occurred_at=when,
        observed_at=when,
        order=order.id,
        reason="no funds",
    )


def expired(order: OrderRequested, minutes: float | None = None) -> OrderExpired:
    """Return the event that the rest of an order expired."""
    when = order.observed_at if minutes is None else at(minutes)
    return OrderExpired(
        id=f"expired/{order.id}", key=order.instrument, occurred_at=when, observed_at=when, order=order.id
    )


def as_logged(*requests: VerdictRequested) -> QuestionAsked:
    """Return the event that contains these requests."""
    shared = {name: getattr(requests[0], name) for name in QuestionEvent.__struct_fields__}
    return QuestionAsked(**shared, models=tuple(each.model for each in requests))
