"""An entry on its way through risk: its size, why it may be denied, and when it is proposed again."""

from __future__ import annotations

from collections.abc import Mapping
from decimal import Decimal
from enum import Enum
from math import inf
from typing import Literal, cast

import msgspec

from quorum.agents.common.levels import entry_price
from quorum.agents.common.money import ZERO
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.risk import NUMERIC_LIMITS, RiskSettings, is_lower_bound
from quorum.schemas.book.settings import bounded
from quorum.schemas.events.decisions import (
    Checked,
    Clamp,
    Route,
    Target,
    TradeApproved,
    TradeProposed,
    TradeRejected,
)
from quorum.schemas.events.execution import Side

SCALINGS = ("conviction", "confidence_threshold", "fraction")
"""Clamps that follow from the signal and not from a limit."""
BARS_TO_FILL = 2
"""Minimum time for an entry to fill, in bars. On a simulated venue, an entry that arrives within a bar fills at its
close."""

Reason = Literal[
    "breaker",
    "paused",
    "kill switch",
    "stale price",
    "no exchange rate",
    "volatility is not measured yet",
    "the price stands still",
    "waiting for the other venues' bars",
    "waiting for an exit to make room",
    "the old position is still closing",
    "the position has changed since",
    "new settings",
    "the instrument is closing",
    "price below one tick",
    "too many orders",
    "restricted",
    "the venue is closed",
    "the trading day is ending",
    "too many open orders",
    "outside the price collar",
    "too little reward for the risk",
    "the stop is too wide",
    "too close to liquidation",
    "too small",
    "risk rule",
    "risk rule failed",
    "not shortable",
    "not the current contract",
    "not in the universe",
    "the price has passed the stop",
    "the price has passed the target",
    "too few similar trades",
    "similar trades lost",
    "losing pattern",
    "declined",
    "not confirmed in time",
    "a newer proposal takes its place",
    "another request awaits confirmation",
    "withdrawn",
    "already long",
    "already short",
    "already flat",
]
"""Why risk rejects a trade."""
WAITING_FOR_BARS: Reason = "waiting for the other venues' bars"
WAITING_FOR_EXITS: Reason = "waiting for an exit to make room"
DAY_IS_ENDING: Reason = "the trading day is ending"
NO_MEMBER: Reason = "not in the universe"
NO_LONGER_FITS = "newer prices have left too little room"
"""Why an approved entry is canceled and proposed again."""
BAR_WAIT_NS = NS_PER_S
"""How long an entry waits for bars of other venues that closed at the same time as the signal's."""
EXIT_BARS = 3
"""Number of bars for which an entry waits for an exit. An exit fills within two, and its bar may be read last."""
RETRY_S = 3600
"""Seconds until a trade is proposed again after a rejection that may pass with time."""
LEAST_MOVE_TICKS = 0.1
"""A price that moves less per bar stands still. That suggests a halt or a stuck feed rather than a safe market."""
SIDE_OF: dict[Target, int] = {"long": 1, "short": -1, "flat": 0}
ALREADY: dict[Target, Reason] = {"long": "already long", "short": "already short", "flat": "already flat"}


def limits_with(limits: RiskSettings, changes: Mapping[str, float]) -> RiskSettings:
    """Return the limits with `changes` applied. Raises ValidationError if a change is not allowed."""
    fixed = sorted(changes.keys() - NUMERIC_LIMITS)
    if fixed:
        raise msgspec.ValidationError(f"no limits of these names can be changed: {', '.join(fixed)}")
    for name in sorted(changes.keys() - permitted(limits, changes).keys()):
        way = "fall" if is_lower_bound(name) else "rise"
        raise msgspec.ValidationError(f"the book lets {name} {way} to {loosest(limits, name):g} at most")
    if "collar_mid_bps" in changes and limits.collar_mid_bps is None:
        raise msgspec.ValidationError("collar_mid_bps needs quotes, which are kept only if the book's file sets it")
    whole = {name: int(value) if value.is_integer() else value for name, value in changes.items()}
    return bounded(msgspec.convert(msgspec.structs.asdict(limits) | whole, RiskSettings))


def permitted(limits: RiskSettings, changes: Mapping[str, float]) -> dict[str, float]:
    """Return the changes that loosen no limit further than the book allows."""
    return {
        name: value
        for name, value in changes.items()
        if (value >= loosest(limits, name) if is_lower_bound(name) else value <= loosest(limits, name))
    }


def surviving(before: RiskSettings, after: RiskSettings, changes: Mapping[str, float]) -> dict[str, float]:
    """Return the changes that outlast new settings: those to a limit that stays, or is tightened less far."""

    def survives(name: str, value: float) -> bool:
        sign = -1 if is_lower_bound(name) else 1
        old, new = (inf if each is None else sign * each for each in (getattr(before, name), getattr(after, name)))
        return new == old or sign * value < new < old

    return permitted(after, {name: value for name, value in changes.items() if survives(name, value)})


def loosest(limits: RiskSettings, name: str) -> float:
    """Return the loosest value that a limit may be changed to. A limit that is off may be set to any."""
    value: float | None = getattr(limits, name)
    if is_lower_bound(name):
        return -inf if value is None else limits.may_fall_to.get(name, value)
    return inf if value is None else limits.may_rise_to.get(name, value)


def fill_timeout_s(limits: RiskSettings, bar_s: int) -> int:
    """Return how long a market entry may take to fill, from the time of its price."""
    return max(limits.max_price_age_s, BARS_TO_FILL * bar_s)


def before_close(expires_at: int, closes_at: int) -> int:
    """Return an entry's expiry, but at most the last instant before its venue closes. 0 means that it never closes."""
    return min(expires_at, closes_at - 1) if closes_at else expires_at


class Sizing(msgspec.Struct, kw_only=True):
    """An entry that is being cut to its limits, or a trade that awaits a person's confirmation."""

    proposal: str
    index: int
    side: Side
    quantity: Decimal
    price: Decimal
    clamps: list[Clamp]
    max_notional: Decimal
    stop_price: Decimal | None = None
    target_price: Decimal | None = None
    stop_distance: Decimal | None = None
    target_distance: Decimal | None = None
    expires_at: int = 0
    limit_price: Decimal | None = None
    trigger_price: Decimal | None = None
    stop_pct: Decimal | None = None
    target_pct: Decimal | None = None
    either_side: bool = False
    wanted: Decimal = ZERO
    """Notional before any limit."""
    order_pct: float = 0.0
    """The setting under which it was sized."""
    manual: TradeProposed | None = None
    """The proposal, if an operator requested it. If its target is flat, this is the size of an exit."""
    closes: Decimal = ZERO
    """Quantity that a manual trade closes first."""
    routes: tuple[Route, ...] = ()
    checks: tuple[Checked, ...] = ()
    collar_price: Decimal | None = None
    closes_at: int = 0
    adds_to: Decimal = ZERO
    """Quantity that is already held on its side."""

    @property
    def adds(self) -> bool:
        """Whether the entry adds to a position."""
        return bool(self.adds_to)

    @property
    def request(self) -> str:
        """Id of the `TradeRequested`; empty for the strategy's trades."""
        return self.manual.request if self.manual else ""


class Denial(msgspec.Struct, frozen=True):
    """Why new risk is denied: the reason, the limit, its value, and the value that broke it."""

    reason: Reason
    limit: str = ""
    limit_value: str = ""
    value: str = ""
    checks: tuple[Checked, ...] = ()


def expected_fill(entry: TradeProposed | TradeApproved | Sizing, market: float | Decimal, side: int) -> float:
    """Return the price at which an entry is expected to fill."""
    return entry_price(float(market), entry.limit_price, side, entry.trigger_price)


def passed_level(entry: TradeProposed | TradeApproved | Sizing, market: float, side: int) -> Denial | None:
    """Return a denial if an entry would fill beyond its own stop or target, else None."""
    stop, target = (None if level is None else float(level) for level in (entry.stop_price, entry.target_price))
    price = expected_fill(entry, market, side)
    if stop is not None and side * (price - stop) <= 0.0:
        return Denial("the price has passed the stop", "stop_price", str(stop), str(price))
    if target is not None and side * (target - price) < 0.0:
        return Denial("the price has passed the target", "target_price", str(target), str(price))
    return None


class When(Enum):
    """When a rejected trade is proposed again, if the strategy still wants it."""

    NEXT_BAR = "with the next bar"
    OTHER_BARS = "a second later, when the other bars of that moment have arrived"
    EXIT = "once a position has been reduced, or after three bars"
    LATER = "after an hour, or once a position has changed"
    EVENT = "once a position has changed, a breaker resets, an operator resumes the book, or a limit changes"
    OPEN = "once the venue is open"
    NEW_SIGNAL = "once the rule has turned in between, or there is a new vote"
    NOT_REFUSED = "nothing was refused"


RECONSIDERED: dict[Reason, When] = {
    "breaker": When.EVENT,
    "paused": When.EVENT,
    "kill switch": When.EVENT,
    "stale price": When.NEXT_BAR,
    "no exchange rate": When.NEXT_BAR,
    "volatility is not measured yet": When.NEXT_BAR,
    "the price stands still": When.NEXT_BAR,
    "waiting for the other venues' bars": When.OTHER_BARS,
    "waiting for an exit to make room": When.EXIT,
    "the old position is still closing": When.NEXT_BAR,
    "the position has changed since": When.NEXT_BAR,
    "new settings": When.NEXT_BAR,
    "the instrument is closing": When.NEXT_BAR,
    "price below one tick": When.LATER,
    "too many orders": When.LATER,
    "restricted": When.EVENT,
    "the venue is closed": When.OPEN,
    "the trading day is ending": When.NEXT_BAR,
    "too many open orders": When.NEXT_BAR,
    "outside the price collar": When.NEXT_BAR,
    "too little reward for the risk": When.LATER,
    "the stop is too wide": When.NEXT_BAR,
    "too close to liquidation": When.LATER,
    "too small": When.LATER,
    "risk rule": When.NEXT_BAR,
    "risk rule failed": When.EVENT,
    "not the current contract": When.LATER,
    "not in the universe": When.NEXT_BAR,
    "not shortable": When.NEW_SIGNAL,
    "the price has passed the stop": When.NEW_SIGNAL,
    "the price has passed the target": When.NEW_SIGNAL,
    "too few similar trades": When.NEW_SIGNAL,
    "similar trades lost": When.NEW_SIGNAL,
    "losing pattern": When.NEW_SIGNAL,
    "declined": When.NEW_SIGNAL,
    "not confirmed in time": When.NEW_SIGNAL,
    "a newer proposal takes its place": When.NOT_REFUSED,
    "another request awaits confirmation": When.NOT_REFUSED,
    "withdrawn": When.NOT_REFUSED,
    "already long": When.NOT_REFUSED,
    "already short": When.NOT_REFUSED,
    "already flat": When.NOT_REFUSED,
}
"""When a rejected trade is proposed again, by the reason. Every reason has an entry."""


def proposed_again(reason: str) -> When:
    """Return when a trade that was rejected for this reason is proposed again: later, if another version gave it."""
    return RECONSIDERED.get(cast("Reason", reason), When.LATER)


def ends_signal(rejection: TradeRejected) -> bool:
    """Return whether the strategy's entry was rejected for good, so that only a new signal proposes it again."""
    return not rejection.request and not rejection.adds and proposed_again(rejection.reason) is When.NEW_SIGNAL
