"""An operator's requests to trade."""

from typing import Any

from quorum.schemas.events.control import TradeRequested, UnlockRequested
from tests.support.agents.builders import (
    BTC,
    make_input,
)

STOPS = {"long": 90.0, "short": 120.0, "flat": None}


def request(minutes: float, target: str, **fields: Any) -> TradeRequested:
    terms = {"instrument": BTC, "target": target, "stop_price": STOPS[target]} | fields
    return make_input(TradeRequested, minutes, "book", operator="ann", **terms)


def unlock(minutes: float, instrument: str = BTC) -> UnlockRequested:
    return make_input(UnlockRequested, minutes, "book", operator="ann", instrument=instrument)
