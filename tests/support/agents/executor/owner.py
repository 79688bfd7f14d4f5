"""What an account's owner does beside the executor."""

from decimal import Decimal
from typing import Any

from quorum.schemas.events.control import KillSwitchPulled
from tests.support.agents.builders import BTC
from tests.support.agents.executor.case import Case

D = Decimal


def long(kind: str = "spot", owners: int = 0) -> Case:
    """Return a book that holds 2 with a stop at 90, beside the owner's holding."""
    coins = owners if "spot" in kind else 0
    case = Case(kind, coins, other_holdings={BTC: D(coins)})
    if owners and not coins:
        case.engine.trade_manually(BTC, "buy", D(owners))
    case.want("long", max_quantity=D(2), stop_price=90.0)
    case.run(3)
    return case


def status(case: Case) -> tuple[Any, ...]:
    """Return the book's position, its stops at the venue, and the breaker that halts it."""
    return (
        case.booked(),
        case.stops(),
        case.open_breaker() or None,
    )


def kill(case: Case) -> None:
    case.tell(KillSwitchPulled, "book", operator="ann")
    case.run(15)
