"""Books with pre-trade checks, and what became of an entry."""

from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from tests.support.agents.builders import (
    BTC,
    ETH,
    bar,
    clock,
    target_book,
)
from tests.support.agents.scene import Scene, all_of
from tests.support.agents.trading import LOOSE_LIMITS

SOL = "SOL/USDT@x"
BTC_Y = "BTC/USDT@y"


def scene_with(risk: dict[str, Any], kind: dict[str, Any] | None = None, **sections: Any) -> Scene:
    names = sections.pop("names", (BTC, ETH, SOL))
    instruments = [{"id": name, **(kind or {})} for name in names]
    scene = Scene(target_book(instruments, risk=LOOSE_LIMITS | risk, **{"venue": {"taker_bps": 0.0}} | sections))
    scene.send(clock(0), *(bar(1, 100.0, key=name) for name in names))
    return scene


def outcome(answers: list[Event]) -> str:
    """Return the approved quantity and the limits that cut it, or the reason and the limit of the rejection."""
    for refusal in all_of(TradeRejected, answers):
        return f"{refusal.reason}: {refusal.limit}"
    entry = all_of(TradeApproved, answers)[-1]
    return " ".join([str(entry.quantity), *(clamp.limit for clamp in entry.clamps)])
