"""One seeded session: the desk trades while the venue misbehaves and executors die, restart and come back as zombies.

Trouble comes in storms with calm in between, so that the bounds on a missing stop are tested in both.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial
from random import Random
from typing import Any

from msgspec import json
from msgspec.structs import replace

from quorum.agents.executor.messages import Kill
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import VenueError
from quorum.schemas.events.control import BookPaused, KillSwitchPulled
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.placements import DifferenceFound, PlacementChanged
from quorum.schemas.events.targets import Leg, Target, TargetsStated
from quorum.schemas.venue import OrderReport, Placement, Refusal
from quorum.streams.workers.executor.driver import Driver, Standby
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from quorum.testkit.venue.faults import FAULTS, Call, Fault, Faults
from tests.support.agents.executor.invariants import (
    OUTSIDERS,
    check_agreement,
    check_ownership,
    is_foreign,
    is_intruded,
    is_protected,
    owned,
)
from tests.support.agents.executor.others import Owner, change_rules
from tests.support.agents.executor.world import (
    ACCOUNT,
    KINDS,
    MAX_CALLS_AT_ONCE,
    PLENTY,
    Clock,
    KilledError,
    World,
    market_of,
)
from tests.support.simulation.hostile import random_exits
from tests.support.simulation.ladders import random_rule

CALM_BOUND_S = 15
"""Longest time without a stop while nothing fails; see docs/venues.md."""
RECOVERY_BOUND_S = 5 + 5 + CALM_BOUND_S
"""The same after the last failure: the time to send, these markets' `in_flight_s`, and the bound above."""
REOPENING_S = 60
"""Time that is added to these bounds after a suspension or a delisting."""
OWNER_S = 5
"""The same if the owner trades meanwhile, since a resting stop may have made that trade."""
OTHERS_RATES = (0.2, 0.0), (0.0, 0.02), (0.2, 0.02)
"""Chances per second that the owner acts, and that the venue changes a rule."""
TRADING_S = 150
CENT = Decimal("0.01")


class _Wire(Faults):
    """Takes time, in which the market may move."""

    meanwhile: Callable[[], None]

    def run[T](self, call: Call, action: Callable[[], T]) -> T:
        self.meanwhile()
        return super().run(call, action)


class _FreezingVenue(DirectVenue):
    """Lets a process freeze between recording a request and sending it."""

    may_freeze: Callable[[Callable[[], object]], None]

    def place(self, placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        self.may_freeze(partial(super().place, placements))
        return super().place(placements)

    def cancel(self, placement: Placement, venue_order: str) -> None:
        self.may_freeze(partial(super().cancel, placement, venue_order))
        super().cancel(placement, venue_order)


def _abilities(seed: int) -> dict[str, bool]:
    is_able = bool(seed // len(KINDS) % 2)
    able = {"amends_stops": is_able, "attaches_stops": is_able, "has_unique_ids": is_able and seed % 3 == 0}
    is_like_alpaca = able["has_unique_ids"] and list(KINDS)[seed % len(KINDS)] == "margin"
    is_broker = KINDS[list(KINDS)[seed % len(KINDS)]]["kind"] in ("margin", "future")
    able["has_fence"] = is_broker and not is_like_alpaca and seed % 4 > 0
    return able | {"locks_position": is_like_alpaca, "is_one_sided": is_like_alpaca, "has_ioc": not is_like_alpaca}


class Session:
    def __init__(  # noqa: PLR0915 - the order of the random draws defines each seed
        self,
        seed: int,
        *,
        exits: bool = False,
        collars: bool = False,
        others: bool = False,
        ladders: bool = False,
        partitions: bool = False,
    ) -> None:
        """With `exits`, targets open the positions, and the desk manages them. `collars` limit the entries. With
        `others`, the owner uses the account too, or the venue changes its rules, or both. With `ladders`, a rule asks
        for every kind of order, and may remove its stops in a quarter of the sessions. With `partitions`, an executor
        that dies has only lost the log, and its standby works on beside its successors.
        """
        random = self.random = Random(seed)
        kind = list(KINDS)[seed % len(KINDS)]
        self.clock = Clock()
        markets = [market_of(kind, base, **_abilities(seed)) for base in ("BTC", "ETH")[: random.choice((1, 1, 2))]]
        savings = Decimal(random.choice((0, 50)) if markets[0].kind == "spot" else 0)
        balances = {"USDT": PLENTY / 100, "BNB": Decimal(100), "BTC": savings}
        fee_in = random.choice(("quote", "received", "BNB"))
        self.engine = MatchingEngine(
            markets, balances, self.clock, fee_in=fee_in, unique_ids="all" if markets[0].has_unique_ids else "none"
        )
        for market in markets:
            self.engine.set_price(market.instrument, Decimal(100), Decimal(100) + CENT)
        self.counts: Counter[str] = Counter()
        self.is_stormy = self.is_thin = self.has_tiny_fills = False
        self.wire = _Wire(self.engine, seed=seed)
        venue = _FreezingVenue(self.engine, self.wire)
        self.wire.meanwhile = self._meanwhile
        venue.may_freeze = self._may_freeze
        account = replace(ACCOUNT, other_holdings={markets[0].instrument: savings})
        strategy = {"stop_atr": random.choice((0.3, 1, 3)), "take_profit_atr": random.choice((0.5, 2))}
        style = random.choice(("market", "market", "market", "limit", "limit", "post_only", "post_only"))
        execution = {} if style == "market" else {"style": style, "lifetime_s": 12}
        book: dict[str, Any] = {
            "strategy": strategy,
            "exits": {"follow": "ticks"},
            "execution": execution,
            "may_idle": ["exits.follow", "exits.min_step_atr"],
        }
        if exits:
            book |= {"exits": json.decode(json.encode(random_exits(random))), "risk": {"order_quantity": "2"}}
            book |= {"strategy": strategy | {"rule": "external"}}
        self.has_exits = exits
        self.trade_rate = 0.002 if ladders else 0.1
        if exits and random.random() < 0.25:  # positions last until their time is up
            book["strategy"] |= {"stop_atr": 3, "take_profit_atr": None}
            book["exits"] |= {"max_hold_min": 1, "trail_atr": 2, "trail_pct": None, "break_even_atr": None}
            self.trade_rate = 0.03
        self.keeps_stops = not ladders or random.random() < 0.75
        if ladders:
            rule = {"rule": random_rule(random, 5, 0.15), "stop_atr": 5 if self.keeps_stops else None}
            book |= {"strategy": rule, "features": {"bar_s": 5}, "risk": {"order_quantity": "2"}}
        self.collar_bps = random.choice((2, 10, 50)) if collars else None
        book["risk"] = book.get("risk", {}) | {"collar_last_bps": self.collar_bps}
        self.world = World(self.engine, venue, self.clock.advance, account, **book)
        self.world.dies_before = self.world.dies_after = lambda _: self._strikes("kills", 0.02)
        self.has_outsiders = random.random() < 0.1
        self.is_thin = random.random() < 0.6
        self.world.has_outsiders = self.has_outsiders = self.has_outsiders and not others
        self.has_tiny_fills = self.is_thin and random.random() < 0.4
        self.zombies: list[tuple[Driver, Callable[[], object]]] = []
        self.owner = Owner(self.world, random, self.counts)
        self.markets = markets
        self.owner_rate, self.change_rate = random.choice(OTHERS_RATES) if others else (0.0, 0.0)
        self.closed_at = dict.fromkeys(self.world.markets, 0)
        """When the venue last did not trade an instrument."""
        self.read_until = dict.fromkeys(self.world.markets, 0)
        """Up to when an executor had time to read an instrument's trades."""
        self.has_partitions = partitions
        self.standbys = list[Standby]()
        self.troubles = [0]  # times at which a call has failed or no executor ran
        self.bare: dict[str, list[tuple[int, Decimal]]] = {}
        """Times at which a position had a size that its stops have not covered since."""
        self.longest_s = {"calm": 0.0, "recovery": 0.0, "any": 0.0}

    @property
    def troubled_at(self) -> int:
        return self.troubles[-1]

    def run(self) -> None:
        """Raise AssertionError if an invariant is broken."""
        world = self.world
        random = self.random
        world.run(4)
        for second in range(TRADING_S):
            if second % 30 == 0:
                self._set_weather(is_stormy=random.random() < 0.5)
            if random.random() < self.trade_rate:
                self._trade()
            if self.change_rate and random.random() < self.change_rate:
                change_rules(world, random.choice(self.markets), random, self.counts)
            self._pass_a_second()
        self._set_weather(is_stormy=False)
        self.is_thin = False
        world.journal()
        for _ in range(RECOVERY_BOUND_S + 2 + (REOPENING_S if any(self.closed_at.values()) else 0)):
            self._pass_a_second()
        if self.has_tiny_fills and self.keeps_stops and not (self.has_outsiders or self.change_rate):
            self._crash()
        world.tell(KillSwitchPulled, "book", operator="ann")
        assert world.driver
        world.driver.submit(Kill(self.clock.now))
        world.run(10)
        self.owner.heed_alerts()
        world.run(80, 10)
        self._write_off_the_rest()
        check_agreement(world)
        self._check_causes_of_halts()
        if not any(is_intruded(world, key) for key in world.markets):
            check_ownership(world)
            assert not world.working(), "an order never ended"
            resting = (order.placement.id for order in self.engine.resting.values())
            assert all(name.startswith(OUTSIDERS) for name in resting), "an order was left at the venue"
            assert not any(owned(world, key) for key in world.markets), "the kill switch left a position"
        lost = sum(event.status == "lost" for event in world.written(PlacementChanged))
        self.counts.update(orders=len(self.engine.orders), fills=len(world.written(OrderFilled)), lost=lost)
        self.counts.update("amended" for event in world.written(PlacementChanged) if event.order)
        self.counts.update("attached" for order in self.engine.orders.values() if order.placement.stop_id)
        self.counts.update(faults=self.wire.struck.total())
        self.counts.update(order.exit_kind for order in world.written(OrderRequested) if order.exit_kind)
        self.counts.update("stop entries" for order in world.written(OrderRequested) if order.is_stop_entry)
        self.counts.update("adds" for approval in world.written(TradeApproved) if approval.adds_to)
        if self.collar_bps:
            self._check_collars(Decimal(self.collar_bps) / 10_000)

    def _check_causes_of_halts(self) -> None:
        """Check that each halt follows a failure, a change of rules, or somebody else's trade."""
        world = self.world
        for found in (each for each in world.written(DifferenceFound) if each.halts):
            at = found.observed_at
            has_failed = any(-NS_PER_S < at - each <= RECOVERY_BOUND_S * NS_PER_S for each in self.troubles)
            is_disturbed = world.has_changed(found.key, by=at) or is_intruded(world, found.key)
            assert has_failed or is_disturbed, f"false halt: {found.text}"

    def _write_off_the_rest(self) -> None:
        """Check that the kill switch has left only what the venue does not let anyone close, and write that off."""
        world = self.world
        for key in filter(world.has_changed, world.markets):
            market = self.engine.markets.get(key)
            held = abs(owned(world, key))
            if market and market.status == "trading":
                rules = world.markets[key]
                bid = self.engine.quotes[key].bid
                least = max(rules.min_quantity, rules.min_notional / bid * Decimal("1.2") * (rules.kind == "spot"))
                assert held < least + rules.lot_size, f"the kill switch left {held} {key}"
                if not held:
                    continue
            if market is None:
                self._forget_unlisted_trades(key)
            world.write_off(key, 3)
            self.counts["write-offs"] += 1
            world.run(10)
            world.run(80, 10)

    def _forget_unlisted_trades(self, key: str) -> None:
        """Drop the trades of the last moments before a delisting from the venue's books: nobody can read them."""
        booked = {fill.id.rpartition("/")[2] for fill in self.world.written(OrderFilled)}
        # Nor its last funding.
        since = self.read_until[key]
        self.world.has_transfers = True
        for trade in [each for each in self.engine.fills if each.instrument == key and each.at >= since]:
            if trade.id not in booked:
                self.engine.fills.remove(trade)
                self.counts["trades lost in a delisting"] += not is_foreign(self.engine, trade)

    def _check_collars(self, collar: Decimal) -> None:
        """Check every fill of an entry against the last price at the entry's approval."""
        last: dict[str, Decimal] = {}
        approved_at: dict[str, Decimal] = {}
        for event in self.world.decisions:
            if isinstance(event, TradeApproved) and not event.reduce_only:
                last[event.key] = self.world.last_prices[event.id]
            elif isinstance(event, OrderRequested) and event.role == "entry":
                approved_at[event.id] = last[event.key]
        for fill in self.world.written(OrderFilled):
            if price := approved_at.get(fill.order):
                worse = fill.price - price if fill.side == "buy" else price - fill.price
                assert worse <= price * collar, f"an entry at {price} filled outside its collar, at {fill.price}"
                self.counts["fills within a collar"] += 1

    def _crash(self) -> None:
        """Check that a fall through every stop closes long positions, however small their lots are."""
        self.world.tell(BookPaused, "book", operator="ann")
        self.world.run(5)
        for key, quote in self.engine.quotes.items():
            self.engine.set_price(key, quote.bid - 20, quote.ask - 20)
        self.world.run(30)
        assert all(owned(self.world, key) <= 0 for key in self.world.markets), "a position is open beyond its stop"

    def _set_weather(self, *, is_stormy: bool) -> None:
        outside: tuple[Fault, ...] = () if self.has_outsiders else ("liquidation", "manual_trade")
        rates = {fault: self.random.choice((0, 0.02, 0.1)) for fault in FAULTS if fault not in outside}
        self.is_stormy = is_stormy
        self.wire.rates = rates if is_stormy else {}

    def _strikes(self, what: str, rate: float) -> bool:
        strikes = self.is_stormy and self.random.random() < rate
        self.counts[what] += strikes
        return strikes

    def _trade(self) -> None:
        random = self.random
        key = self.random.choice(list(self.world.markets))
        target = random.choice(("long", "long" if self.world.markets[key].kind == "spot" else "short", "flat"))
        if self.has_exits and target != "flat" and random.random() < 0.8:
            wanted = Target(instrument=key, legs=(Leg(size=1.0 if target == "long" else -1.0),))
            self.world.tell(TargetsStated, "book", targets=(wanted,), saw=self.world.desk.seq)
            return
        terms: dict[str, Any] = {"max_quantity": Decimal(random.randint(60, 3000)) / 1000}
        if random.random() < 0.5:
            terms["limit_price"] = round(float(self.engine.tape[key][-1].price) + random.uniform(-0.3, 0.3), 2)
        self.world.want(target, key, **({} if target == "flat" else terms))

    def _move(self) -> None:
        random = self.random
        most = random.choice((5, 20, 60)) if self.has_tiny_fills else 900  # the minimum order is about 50 lots
        for key, quote in self.engine.quotes.items():
            bid = quote.bid + CENT * random.randint(-15, 15) * (10 if random.random() < 0.03 else 1)
            depth = Decimal(random.randint(1, most)) / 1000 if self.is_thin else None
            self.engine.set_price(key, bid, bid + CENT, depth)
            if random.random() < 0.02 and self.is_stormy:
                self.engine.pay_funding(key, Decimal(random.randint(-9, 9)) / 10_000)

    def _meanwhile(self) -> None:
        self.clock.advance(0.02)
        self.counts["calls"] += 1
        if self.random.random() < 0.1:
            self._move()

    def _may_freeze(self, send: Callable[[], object]) -> None:
        if self.world.driver and self._strikes("zombies", 0.05):
            self.zombies.append((self.world.driver, send))
            raise KilledError

    def _pass_a_second(self) -> None:
        world = self.world
        random = self.random
        struck = self.wire.struck.total()
        self._move()
        self._run_standbys()
        self.owner.heed_alerts()
        if self.owner_rate and random.random() < self.owner_rate:
            self.owner.act()
        if self._strikes("kills", 0.01):
            world.driver = None
        if world.driver is None:
            self.troubles.append(self.clock.now)
            if not self.is_stormy or random.random() < 0.5:
                with suppress(VenueError):
                    world.restart()
                    self.standbys = [] if self.markets[0].has_fence else self.standbys
        elif self.zombies and random.random() < 0.2:
            self._wake_zombie()
        if self._strikes("resends", 0.02):
            world.orders += world.orders[-5:]
        self._feed_prices()
        world.execute()
        if not self._strikes("lags", 0.5):
            world.journal()
        if self.wire.struck.total() > struck or world.driver is None:
            self.troubles.append(self.clock.now)
        if self.keeps_stops:
            self._check_stops()
        self.clock.advance(1)

    def _run_standbys(self) -> None:
        if not self.has_partitions:
            return
        # A standby does not freeze.
        living = self.world.driver
        self.world.driver = None
        if living and living.standby not in self.standbys:
            self.standbys = [*self.standbys[-2:], living.standby]
        before = len(self.engine.orders)
        for standby in self.standbys[: -1 if living else None]:
            assert not all(standby.work() for _ in range(MAX_CALLS_AT_ONCE)), "the standby floods the venue"
        self.counts["unlogged stops"] += len(self.engine.orders) - before
        self.world.driver = living

    def _feed_prices(self) -> None:
        world = self.world
        if world.desk.book.execution.entries_rest or self.has_exits or world.desk.book.code:
            for key, quote in self.engine.quotes.items():
                world.tell(TradeTicked, key, price=float(quote.bid), size=1.0)

    def _wake_zombie(self) -> None:
        zombie, send = self.zombies.pop(0)
        living = self.world.driver
        self.world.driver = None  # a zombie does not freeze again
        with suppress(VenueError):
            send()
        with suppress(KilledError):
            while zombie.work():
                pass
        self.world.driver = living

    def _check_stops(self) -> None:
        now = self.clock.now
        for key in self.world.markets:
            if key not in self.engine.markets or self.engine.markets[key].status != "trading":
                self.closed_at[key] = now
            elif (
                now - max(self.troubled_at, self.closed_at[key] + REOPENING_S * NS_PER_S) > RECOVERY_BOUND_S * NS_PER_S
            ):
                self.read_until[key] = now - CALM_BOUND_S * NS_PER_S
            if now - self.closed_at[key] <= REOPENING_S * NS_PER_S or is_intruded(self.world, key):
                self.bare[key] = []
                continue
            sizes = [*self.bare.get(key, ()), (now, abs(owned(self.world, key)))]
            since = sizes[0][0]
            self.bare[key] = [(at, size) for at, size in sizes if not is_protected(self.world, key, size)]
            is_calm = since - self.troubled_at > RECOVERY_BOUND_S * NS_PER_S
            bare_s = (now - max(since, self.troubled_at)) / NS_PER_S
            bound_s = CALM_BOUND_S if is_calm else RECOVERY_BOUND_S
            is_excused = bound_s < bare_s <= bound_s + OWNER_S and self.owner.has_traded(key, since)
            assert bare_s <= bound_s or is_excused, f"{key} has had no stop for {bare_s} s"
            for name, seconds in (("calm" if is_calm else "recovery", bare_s), ("any", (now - since) / NS_PER_S)):
                self.longest_s[name] = max(self.longest_s[name], seconds)
