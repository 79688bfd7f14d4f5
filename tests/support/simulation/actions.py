"""Corporate actions in hostile markets, and the checker's own account of what they do to positions and orders."""

from decimal import ROUND_DOWN, ROUND_HALF_EVEN, ROUND_UP, Decimal
from fractions import Fraction
from random import Random
from typing import Any

import numpy as np
from msgspec.structs import replace

from quorum.ledger.money import FINEST_TICK
from quorum.market.frame import BAR, QUOTE, TRADE, Frame
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Instrument
from quorum.schemas.events.corporate_actions import ActionKind, CorporateActionTaken
from tests.support.simulation.accounts import ZERO, Accounts
from tests.support.simulation.hostile import NAMES, Scenario, Walk
from tests.support.simulation.orders import Order

RATIOS = (2, 7, 3 / 2, 21 / 20, 1 / 3, 1 / 8, 1 / 100)
KINDS: tuple[ActionKind, ...] = ("split", "dividend", "delisting", "bankruptcy")


def with_actions(scenario: Scenario) -> Scenario:
    """Return a scenario with actions between two prices, whatever is under way. Prices go on after a delisting."""
    random = Random(f"{scenario.seed}/actions")
    old = scenario.frame
    frame = Frame(old.instruments, *old.columns[:-1], old.values.copy())
    actions = dict[str, CorporateActionTaken]()
    for k, instrument in enumerate(() if scenario.book.execution.route else scenario.book.instruments):
        if instrument.id not in NAMES:  # a pair of currencies
            continue
        rows = np.flatnonzero(frame.instrument == k)
        walk = Walk(random, 1.0, float(instrument.tick_size or FINEST_TICK))
        gaps = rows[:-1][frame.observed_at[rows[:-1]] < frame.occurred_at[rows[1:]]].tolist()
        for row in sorted(random.sample(gaps, min(4, len(gaps)))):
            at = frame.observed_at.item(row)
            kind = random.choices(KINDS, (5, 5, 1, 1))[0]
            if (name := f"{instrument.id}/{kind}/{at // NS_PER_DAY}") in actions:
                continue
            factor = 1 / random.choice(RATIOS) if kind == "split" else random.choice((0.999, 0.9, 0.5))
            price = frame.values.item(row, 3 if frame.kind[row] == BAR else 0)
            if price <= 0:  # no stock has such a price
                continue
            value = 1 / factor if kind == "split" else float(f"{price * (1 - factor):.3g}")
            actions[name] = CorporateActionTaken(
                id=name, key=instrument.id, occurred_at=at, observed_at=at, action=kind, per_share=value
            )
            for later in rows[rows > row]:
                prices = frame.values[later, : {BAR: 4, QUOTE: 2, TRADE: 1}[frame.kind[later]]]
                prices[:] = [walk.on_tick(each * factor) for each in prices]
    return scenario._replace(frame=frame, inputs=[*scenario.inputs, *actions.values()])


class Action:
    """One action, worked out from the input alone."""

    def __init__(self, event: CorporateActionTaken, instrument: Instrument) -> None:
        self._event = event
        self._instrument = instrument
        self._new, self._old = (
            Fraction(event.per_share if event.action == "split" else 1).limit_denominator(1000).as_integer_ratio()
        )

    def lots(self, quantity: Decimal, rounding: str = ROUND_UP) -> Decimal:
        lot = self._instrument.lot_size
        return (quantity * self._new / self._old / lot).to_integral_value(rounding) * lot

    def price(self, price: Decimal) -> Decimal:
        return price * self._old / self._new

    def level(self, price: Decimal | None) -> Any:
        tick = self._instrument.tick_size or FINEST_TICK
        return price and max((self.price(price) / tick).to_integral_value(ROUND_HALF_EVEN), Decimal(1)) * tick

    def book(self, accounts: Accounts) -> Decimal:
        """Change the accounts, and return the realized PnL. Only a delisting may change equity."""
        name = self._event.key
        kind = self._event.action
        value = Decimal(repr(self._event.per_share))
        held = accounts.quantity[name]
        price = accounts.price[name]
        cost = accounts.cost[name]
        shares = held * self._new / self._old
        kept = self.lots(held, ROUND_DOWN) if kind in ("split", "dividend") else ZERO
        price = {"split": self.price(price), "dividend": price - value, "delisting": value or price}.get(kind, ZERO)
        cash = round((held * value if kind == "dividend" else (shares - kept) * price) * accounts.units[name], 10)
        accounts.quantity[name] = kept
        accounts.cost[name] = cost * kept / shares if kept else ZERO
        accounts.price[name] = Decimal(repr(float(price))) or accounts.price[name]
        return (
            accounts._book(name, -cash, cash - cost + accounts.cost[name], ZERO, accounts.rate(name)) if held else ZERO
        )

    def restate(self, order: Order) -> None:
        """Put an order into new shares: one that opens never grows, and one that closes never shrinks."""
        request = order.request
        left = self.lots(request.quantity - order.filled, ROUND_UP if request.reduce_only else ROUND_DOWN)
        order.filled, order.held = self.lots(order.filled), self.lots(order.held)
        order.widest = order.widest and self.price(order.widest) - (self._instrument.tick_size or FINEST_TICK)
        levels = {
            name: self.level(getattr(request, name)) for name in ("limit_price", "trigger_price", "trigger_distance")
        }
        order.request = replace(request, quantity=order.filled + left, **levels)
        order.fills = [replace(fill, price=self.level(fill.price)) for fill in order.fills]
