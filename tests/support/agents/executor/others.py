"""What others do to a session's account: its owner, who leaves the book's position alone, and the venue."""

from collections import Counter
from contextlib import suppress
from decimal import Decimal
from random import Random
from typing import Any

from quorum.ledger.money import floor_to_step, total
from quorum.schemas.events.execution import OrderRequested, Side
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.venue import Market, Placement
from quorum.testkit.venue.engine import RejectedError
from tests.support.agents.executor.invariants import change_of, is_foreign, owned
from tests.support.agents.executor.world import World


class Owner:
    """Trades, rests orders, deposits and withdraws. Spends no coins of the book's, and opens nothing
    against the book, since the venue would net the two.
    """

    def __init__(self, world: World, random: Random, counts: Counter[str]) -> None:
        self.world = world
        self.engine = world.engine
        self.random = random
        self.counts = counts
        self.deposited = dict.fromkeys(world.markets, Decimal(0)) | world.account.other_holdings

    def holding(self, key: str) -> Decimal:
        trades = (each for each in self.engine.fills if each.instrument == key and is_foreign(self.engine, each))
        return self.deposited[key] + total(map(change_of, trades))

    def has_traded(self, key: str, since: int) -> bool:
        return any(
            each.instrument == key and each.at >= since and is_foreign(self.engine, each) for each in self.engine.fills
        )

    def act(self) -> None:
        if not self.engine.markets:
            return
        random = self.random
        market = self.random.choice(list(self.engine.markets.values()))
        amount = floor_to_step(Decimal(random.randint(100, 5000)) / 1000, market.lot_size)
        what = random.choice(("trades", "trades", "orders", "cash", "coins" if market.kind == "spot" else "trades"))
        self.counts[f"owner's {what}"] += 1
        if what == "cash":
            self.world.transfer(market.quote, random.randint(-500, 500))
        elif what == "coins":
            amount = random.choice((amount, -self._part(market, amount)))
            self.world.transfer(market.base, amount)
            self.deposited[market.instrument] += amount
        elif what == "orders":
            self._rest_or_cancel(market, amount)
        elif market.status == "trading":
            self._trade(market, amount)

    def heed_alerts(self) -> None:
        """Cancel an order, but only once an alert has named it."""
        for order in [each for each in self.engine.resting.values() if each.placement.id.startswith("web_")]:
            alerts = self.world.written(AlertRaised) if self.world.markets[self.world.key].is_one_sided else ()
            if any(f"your open order {order.number} " in each.text for each in alerts):
                self.counts["blocking orders"] += self.engine.cancel(order)

    def _part(self, market: Market, amount: Decimal) -> Decimal:
        """Return some or all of the owner's holding, or exactly as much as the book has."""
        held = abs(self.holding(market.instrument))
        return min(self.random.choice((amount, held, abs(owned(self.world, market.instrument)))), held)

    def _trade(self, market: Market, amount: Decimal) -> None:
        key = market.instrument
        held = self.holding(key)
        books = owned(self.world, key)
        side: Side = "sell" if market.kind != "spot" and (held or books) < 0 else "buy"
        if held and self.random.random() < 0.6:
            side = "sell" if held > 0 else "buy"
            amount = self._part(market, amount)
        elif market.kind != "spot" and self._may_enter(key):
            return
        if amount:
            self.engine.trade_manually(key, side, amount)

    def _may_enter(self, key: str) -> bool:
        """Return whether one of the book's entries has not ended."""
        working = self.world.working()
        entries = (each for each in self.world.orders if isinstance(each, OrderRequested) and not each.reduce_only)
        return any(each.instrument == key and each.id in working for each in entries)

    def _rest_or_cancel(self, market: Market, amount: Decimal) -> None:
        own = [order for order in self.engine.resting.values() if order.placement.id.startswith("web_")]
        if own:
            self.engine.cancel(own[0])
            return
        terms: dict[str, Any] = {"side": "buy", "order_type": "limit", "limit_price": Decimal(50), "send_by": 0}
        with suppress(RejectedError):
            name = f"web_{len(self.engine.orders) + 1}"
            self.engine.submit([Placement(id=name, instrument=market.instrument, quantity=amount, **terms)])


def change_rules(world: World, original: Market, random: Random, counts: Counter[str]) -> None:
    """Change a step or a limit of a market, suspend it, delist it, or bring it back as it was."""
    key = original.instrument
    changes: dict[str, dict[str, Any]] = {
        "lot size": {"lot_size": original.lot_size * random.choice((5, 10, 100))},
        "tick size": {"tick_size": original.tick_size * random.choice((5, 10))},
        "minimum": {"min_quantity": Decimal(random.choice(("0.1", "0.5")))},
        "maximum": {"max_quantity": Decimal(1)},
        "suspension": {"status": "suspended"},
        "delisting": {"status": "delisted"},
    }
    if original.kind == "spot":
        changes["minimum notional"] = {"min_notional": Decimal(random.choice((10, 50)))}
    is_trading = key in world.engine.markets and world.engine.markets[key].status == "trading"
    what = random.choice(list(changes)) if is_trading and random.random() < 0.8 else "return"
    counts[f"venue's {what}"] += 1
    names = {name for rules in changes.values() for name in rules}
    world.change(key, **changes.get(what) or {name: getattr(original, name) for name in names})
