"""The whole simulated system, in which some roles are down once while prices, fills and commands go on.

The market stands still from shortly before the recovery. So there is one right signal from then on, and a run in which
nothing overtakes meets the same prices as one in which commands and fills do.
"""

from bisect import bisect_right
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from decimal import Decimal
from functools import partial
from random import Random
from unittest.mock import patch

import msgspec

from quorum.schemas.book.book import Book
from quorum.schemas.book.idle import without_idle
from quorum.schemas.events import control
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import JOURNAL, ORDERS
from quorum.streams.agents import decide_orders
from quorum.streams.workers.sequencer import inputs, sharing
from quorum.streams.workers.sequencer.writer import Journal
from tests.support.pinned import pinned
from tests.support.strategies.rules import rule_file
from tests.support.system.kernel import ViolationError
from tests.support.system.outside import RemoteVenue, Senders
from tests.support.system.plan import BTC, MARKET, VENUE, plan_of
from tests.support.system.run import Simulation
from tests.support.system.workers import Machine

LEVEL = 5_000.0
"""The rule wants a position above this price, and none below it."""
BAR_S = 1
STILL_S = 3
"""How long the market has stood still when the roles come back. A bar has closed at that price."""
DOWNTIMES_S = 5, 8, 12, 25, 60
LONG_DOWNTIMES_S = 600, 100_000
"""Only for an outage of all roles, since those that run would poll the whole time."""
RECORD_S = 0.03
PAGE_RECORDS = 10
"""A sequencer takes this long for a price and this many at once, and a desk a third. So a small backlog takes time."""


def _book(rng, kind, max_gap_s):
    prices = {"usd_per_million_prompt_tokens": "1", "usd_per_million_reply_tokens": "100", "max_reply_tokens": 100}
    losses = {"max_drawdown_pct": rng.choice([2, 10]), "max_daily_loss_pct": 2, "max_rolling_loss_pct": 3}
    settings = {
        "name": "alpha",
        "currency": "USDT",
        "instruments": [{"id": BTC, "lot_size": MARKET.lot_size, "tick_size": MARKET.tick_size}],
        "features": {"bar_s": BAR_S},
        "strategy": {"mode": "advisory"},
        "exits": {"stop_pct": rng.choice([1, 20])},
        "risk": {"order_pct": 80, "max_position_pct": 100, "manual_trades": True},
        "venue": {"max_volume_pct": None},
        "breakers": {
            **losses,
            "max_losing_streak": 3,
            "flash_move_pct": 5,
            "max_move_pct": 15,
            "max_spread_bps": 50,
            "max_data_gap_s": max_gap_s,
            "max_slippage_bps": 200,
            "max_rejected_orders_pct": 25,
            "responses": {"daily_loss": rng.choice(["stop", "close"])},
        },
        "mark_every_min": 1,
    }
    if rng.random() < 0.3:
        hosted = {"kind": "openai", "model_id": "alpha", "endpoint": "http://127.0.0.1:1", **prices}
        settings["breakers"] |= {"max_failed_votes": 1, "max_failed_verdicts_pct": 25, "max_disagreement_pct": 25}
        settings |= {
            "models": {"hosted": hosted},
            "consensus": {"agree": 1},
            "analysts": {"models": ["hosted"], "every_min": 1, "deadline_s": 8},
            "budget": {"per_day_usd": "10", "agreed_limits": ["budget.per_day_usd"]},
        }
    if kind == "real":
        limits = dict.fromkeys(("max_order_notional", "max_position_notional", "max_daily_loss"), 10**6)
        settings["accounts"] = {VENUE: {"exchange": "binance", "max_orders_per_day": 999, **limits}}
    book = msgspec.convert(pinned(settings), Book)
    rule = rule_file(f"return LONG if bar.close > {LEVEL} else FLAT")
    return without_idle(msgspec.structs.replace(book, strategy=msgspec.structs.replace(book.strategy, rule=rule)))


class Outage(Simulation):
    """One seed's outage. Without `overtakes`, the sequencer keeps every input in the order of time."""

    def __init__(self, seed, *, overtakes=True):
        rng = Random(f"outage {seed}")
        self._overtakes = overtakes
        kind = rng.choice(["paper", "real"])
        is_blackout = rng.random() < 0.35
        self.downtime_s = rng.choice(DOWNTIMES_S + LONG_DOWNTIMES_S * is_blackout)
        self.tick_s = max(0.25, self.downtime_s / 150)
        self.book = _book(rng, kind, max_gap_s=max(4, round(3 * self.tick_s)))

        roles = ["sequencer", "desk", "strategy", "venue" if kind == "real" else "executor"]
        roles += ["gateway"] * bool(self.book.asked)
        self.down = (
            roles
            if is_blackout
            else sorted({rng.choice(roles), rng.choice(["sequencer", "desk"])})[: rng.randint(1, 2)]
        )
        self.is_killed = rng.random() < 0.5

        # The price moves in straight lines through these, which are spread evenly over the outage.
        self.turns = [LEVEL * rng.choice([1.004, 1.004, 0.996])]
        self.turns += [LEVEL * rng.choice([0.96, 0.995, 0.995, 1.005, 1.005, 1.04]) for _ in range(rng.randint(1, 3))]
        if rng.random() < 0.25:  # a signal that begins and ends within the outage
            self.turns = [LEVEL * 1.004, LEVEL * 0.995, LEVEL * 0.995, LEVEL * 1.005]
        self.commands = [
            (rng.random(), rng.choice(["pause", "pause", "kill", "flat", "limits"]))
            for _ in range(rng.choice([0, 1, 2]))
        ]
        self.began_s = rng.uniform(20.2, 21) if self.book.asked else rng.uniform(8, 12)  # voters are asked at 20 s
        self.ticks = []

        plan = replace(plan_of(0), books=(self.book,), workers=tuple((role,) for role in roles), archived=(), faults=())
        super().__init__(seed, replace(plan, has_names=True, snapshot_s=30, latency_s=0.002, doze_s=2))

    def __str__(self):
        kind = "real" if self.book.accounts else "paper"
        return f"{kind}: {'+'.join(self.down)} down {self.downtime_s} s, prices {self.turns}, commands {self.commands}"

    def run(self):
        with self._slow_roles():
            return super().run()

    @contextmanager
    def _slow_roles(self) -> Iterator[None]:
        write = Journal.write
        process = decide_orders.process

        def slow_write(journal, records, *more):
            self.kernel.sleep(RECORD_S * sum(type(record) is TradeTicked for record in records))
            write(journal, records, *more)

        def slow_process(partition, batch):
            self.kernel.sleep(RECORD_S * sum(map(len, batch.by_book.values())) / 3)
            process(partition, batch)

        with ExitStack() as patches:
            patches.enter_context(patch.object(decide_orders, "process", slow_process))
            patches.enter_context(patch.object(Journal, "write", slow_write))
            for module in inputs, sharing:
                patches.enter_context(patch.object(module, "MAX_RECORDS", PAGE_RECORDS))
            if self.seed % 2:  # behind a long backlog, a command does not wait at all
                patches.enter_context(patch.object(inputs, "LONG_BACKLOG_RECORDS", 2 * PAGE_RECORDS))
            if not self._overtakes:
                patches.enter_context(
                    patch.object(inputs.InputPartitions, "_must_urgent_overtake", lambda *_, **__: False)
                )
            yield

    # The world

    def _main(self):
        kernel = self.kernel
        self._senders = Senders(self.broker, self.plan, self._errors, self._venue.engine)
        self._senders.start(self.book)
        connect = partial(RemoteVenue, kernel, self._errors, self._venue)
        start = partial(Machine, kernel=kernel, plan=self.plan, connect=connect, store=self._store)
        machines = {role: start(role, (role,)) for (role,) in self.plan.workers}

        kernel.sleep(3)
        self._trade(lambda _: self.turns[0], self.began_s - 3, tick_s=0.5)
        for role in self.down:
            machines[role].is_retired = True
            if self.is_killed:
                kernel.kill(machines[role].process)
            else:
                machines[role].terminate()

        for share, command in self.commands:
            kernel.at(kernel.after(share * self.downtime_s), self._send_command, command)
        self._trade(self._price_at, self.downtime_s - STILL_S, self.tick_s)
        self._trade(lambda _: self.turns[-1], STILL_S, tick_s=0.25)

        self.recovered_at = kernel.now
        for role in self.down:
            start(role, (role,))
        self._trade(lambda _: self.turns[-1], 25, tick_s=0.5)
        self._check()

    def _price_at(self, share):
        leg, part = divmod(share * (len(self.turns) - 1), 1)
        return self.turns[int(leg)] * (1 - part) + self.turns[int(leg) + 1] * part

    def _trade(self, price_at, seconds, tick_s):
        count = round(seconds / tick_s)
        for number in range(count):
            price = round(price_at(number / count), 2)
            self.ticks.append((self.kernel.now, price))
            self._senders._send(TradeTicked, BTC, price=price, size=50.0)
            self._venue.engine.set_price(BTC, Decimal(str(price)))
            self.kernel.sleep(seconds / count)

    def _send_command(self, command):
        kind, fields = {
            "pause": (control.BookPaused, {}),
            "kill": (control.KillSwitchPulled, {}),
            "flat": (control.TradeRequested, {"instrument": BTC, "target": "flat"}),
            "limits": (control.RulesChanged, {"changes": {"order_pct": 79.0}}),
        }[command]
        self._senders._send(kind, self.book.name, operator="sim", **fields)

    # The law

    def _check(self):
        """Raise ViolationError unless the desk's events follow from its journal, and every late trade was wanted."""
        self._topics.refresh()
        [checks] = self._books
        for kind, text in checks.journal():
            raise ViolationError(kind, text)
        list(checks.audit())  # the newest events may still be on their way
        self.log = checks.log

        orders = {order.id: order for order in self._topics.events(self.book, ORDERS) if type(order) is OrderRequested}
        for fill in (record for record in self._topics.events(self.book, JOURNAL) if type(record) is OrderFilled):
            order = orders[fill.order]
            if fill.occurred_at >= self.recovered_at and not self._is_wanted(order):
                raise ViolationError("unwanted", f"an {order.role} has filled at {fill.price}")
            self._check_price(order, fill)

        if self._must_be_flat() and self._position():
            raise ViolationError("open", "the position is still open")

    def _is_wanted(self, order):
        if order.role == "entry":
            return self.turns[-1] > LEVEL
        has_closed = any(
            (type(event) is BreakerTripped and event.response == "close") or type(event) is control.KillSwitchPulled
            for event in self.log
        )
        was_sold_by_hand = any(command == "flat" for _, command in self.commands)
        return order.role == "stop" or self.turns[-1] < LEVEL or has_closed or was_sold_by_hand

    def _must_be_flat(self):
        return self.turns[-1] < LEVEL or any(command == "kill" for _, command in self.commands)

    def _position(self):
        fills = [event for event in self.log if type(event) is OrderFilled]
        held = sum(fill.quantity if fill.side == "buy" else -fill.quantity for fill in fills)
        return held > 10 * MARKET.lot_size

    def _check_price(self, order, fill):
        """Raise ViolationError unless a fill has the market's price, of a time at which its order existed."""
        at = fill.occurred_at if order.protects else max(fill.occurred_at, order.observed_at)
        index = bisect_right(self.ticks, (at, float("inf")))
        nearby = [price for _, price in self.ticks[max(index - 2, 0) : index + 1]]
        if not 0.997 * min(nearby) <= float(fill.price) <= 1.003 * max(nearby):
            raise ViolationError("old price", f"an {order.role} has filled at {fill.price}, and the market at {nearby}")

    def tripped(self):
        return {event.rule for event in self.log if type(event) is BreakerTripped}


def failure_of(seed):
    """Return how a seed's outage breaks the law, or an empty string."""
    outage = Outage(seed)
    if failure := outage.run().failure:
        return f"{outage}: {failure}"
    if not outage.tripped() or "sequencer" not in outage.down:
        return ""
    in_order = Outage(seed, overtakes=False)
    if failure := in_order.run().failure:
        return f"{outage}, in order: {failure}"
    needless = outage.tripped() - in_order.tripped()
    return f"{outage}: only overtaking trips {sorted(needless)}" if needless else ""
