"""The records of a paid call's start and end."""

from decimal import Decimal

from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.verdicts import ModelCallEnded, ModelCallStarted

D = Decimal
T0 = 1_700_006_400 * 1_000_000_000 // NS_PER_DAY * NS_PER_DAY


def started(id: str, worst: str, at: int = T0, model: str = "m") -> ModelCallStarted:
    return ModelCallStarted(
        id=id,
        key="b",
        occurred_at=at,
        observed_at=at,
        book="b",
        cause="r",
        model=model,
        provider="openai",
        model_id="x",
        attempt=1,
        prompt_sha256="p",
        parameters_sha256="q",
        sent_sha256="s",
        worst_cost_usd=D(worst),
    )


def ended(start: str, cost: str, at: int = T0, model: str = "m") -> ModelCallEnded:
    return ModelCallEnded(
        id=f"{start}/end",
        key="b",
        occurred_at=at,
        observed_at=at,
        book="b",
        cause=start,
        model=model,
        request="r",
        outcome="answered",
        cost_usd=D(cost),
    )
