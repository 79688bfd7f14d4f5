"""A live book with every breaker goes through an outage twice: with its inputs in order of time, and overtaken.

The numbering of the journal and the desk are the product's. The market, the venue and the operator come from a seed.
"""

from decimal import Decimal
from itertools import count
from math import exp, sqrt
from operator import attrgetter
from random import Random
from typing import NamedTuple

from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.book.book import settings_of
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events import control
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import OrderAccepted, OrderFilled, OrderRequested
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import ProcessingFailed
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.sequencer.numbering import JournalNumbering

NAME = "alpha"
INSTRUMENTS = "AAA/USD@x", "BBB/USD@x"
MIDNIGHT = 20_000 * NS_PER_DAY
DOWNTIMES_S = 3, 30, 600, 20_000, 250_000
TICKS = 160
"""Each instrument has this many in an outage, however long that is."""


class Session:
    """A sequencer and a desk. `batched` feeds the desk whole pages, so that it applies quiet ticks in bulk."""

    def __init__(self, *, batched: bool):
        self.numbering = JournalNumbering()
        self.runner = BookRunner(NAME)
        self.batched = batched
        self.journal: list[Event] = []
        self.emitted: list[Event] = []

    @property
    def desk(self):
        return self.runner.running.desk

    def commit(self, inputs, now, oldest_overtaken_at=0):
        """Journal a page of inputs. As on Kafka, only an input other than a price ends its moment."""
        records = []
        for event in inputs:
            self.numbering.append(event, NAME, now, records, oldest_overtaken_at)
        if any(type(event) is not TradeTicked for event in inputs):
            self.numbering.end_moment(NAME, records)
        self._feed(records)

    def clock(self, now):
        records = []
        self.numbering.append_clock(NAME, now, records)
        self._feed(records)

    def _feed(self, records):
        self.journal += records
        for batch in [records] if self.batched else ([record] for record in records):
            self.emitted += self.runner.feed(batch)
        assert not [event.error for event in self.emitted if type(event) is ProcessingFailed]

    def tripped(self):
        return {(event.rule, event.key) for event in self.emitted if type(event) is BreakerTripped}


class Pending(NamedTuple):
    """What waits on the topics when Quorum starts again."""

    ticks: list[Event]
    urgent: list[Event]


class Outage:
    """One seed's book, positions and outage."""

    def __init__(self, seed: int):
        self.seed = seed
        rng = Random(f"outage {seed}")
        self.downtime_ns = rng.choice(DOWNTIMES_S) * NS_PER_S
        self.began_at = MIDNIGHT - int(rng.uniform(0, 1.5) * self.downtime_ns)
        self.ends_at = self.began_at + self.downtime_ns
        self.instruments = INSTRUMENTS[: rng.choice([1, 2])]
        self.drifts = {name: rng.choice([0, 0, 0.03, -0.03, 0.1, -0.1, 0.9]) for name in self.instruments}
        self.volatility = rng.choice([0.002, 0.02, 0.05])
        self.breakers = {
            "max_drawdown_pct": rng.choice([2, 5, 20]),
            "max_daily_loss_pct": rng.choice([1, 2, 10]),
            "max_rolling_loss_pct": rng.choice([2, 5, 20]),
            "max_losing_streak": 2,
            "flash_move_pct": 30,
            "max_move_pct": rng.choice([8, 60]),
            "max_spread_bps": 50,
            "max_data_gap_s": max(2, self.downtime_ns // NS_PER_S // 20),
            "max_slippage_bps": 500,
            "max_rejected_orders_pct": 25,
            "responses": {name: rng.choice(["stop", "close"]) for name in ("drawdown", "daily_loss", "rolling_loss")},
        }
        self.bar_s = rng.choice([1, 60, 3600])

    def play(self, *, overtakes: bool, batched: bool = True) -> Session:
        """Open the positions, catch up on the outage, and go on for a few seconds at the last prices."""
        self._ids = count()
        rng = Random(f"world {self.seed}")
        session = Session(batched=batched)
        entries = self._open(session, rng)
        pending = self._miss(entries, rng)

        now = self.ends_at
        if overtakes:
            self._catch_up_overtaken(session, pending, Random(f"pages {self.seed}"))
        else:
            for event in sorted([*pending.ticks, *pending.urgent], key=attrgetter("observed_at")):
                session.commit([event], now)
        self.at_recovery = len(session.emitted)

        for second in range(1, 4):
            now = self.ends_at + second * NS_PER_S
            session.commit([self._tick(name, now - 1000, self._prices[name]) for name in self.instruments], now)
            session.clock(now)
        return session

    def _catch_up_overtaken(self, session, pending, rng):
        """Let the commands and fills overtake in up to three groups, each at some page of the prices before it."""
        ticks = pending.ticks
        urgent = pending.urgent
        while urgent:
            group = urgent[: rng.randint(1, len(urgent))]
            urgent = urgent[len(group) :]
            older = sum(tick.observed_at < group[0].observed_at for tick in ticks)
            page = ticks[: rng.choice([0, rng.randint(0, older)])]
            ticks = ticks[len(page) :]
            session.commit(page, self.ends_at)
            session.commit(group, self.ends_at, ticks[0].observed_at if ticks else 0)
        session.commit(ticks, self.ends_at)

    def _settings(self, **breakers):
        book = {
            "name": NAME,
            "currency": "USD",
            "cash": 100_000,
            "instruments": [{"id": name, "lot_size": 1, "tick_size": 0.01} for name in self.instruments],
            "features": {"bar_s": self.bar_s},
            "analysts": {"models": []},
            "strategy": {"rule": "none"},
            "risk": {"manual_trades": True, "order_pct": 45},
            "breakers": self.breakers | breakers,
            "mark_every_min": 1,
        }
        return settings_of(parse_book(book))

    def _open(self, session, rng):
        """Buy each instrument by hand, and fill a part of each entry. Return each entry, its stop and that part."""
        now = self.began_at - NS_PER_S
        self._prices = dict.fromkeys(self.instruments, 100.0)
        session.commit([self._command(control.BookChangeRequested, now, settings=self._settings())], now)
        session.commit([self._tick(name, now + 1, 100.0) for name in self.instruments], now)
        session.clock(now + 2)

        entries = []
        for name in self.instruments:
            now += 10
            request = {"instrument": name, "target": "long", "limit_price": 101.0, "stop_price": 50.0}
            session.commit([self._command(control.TradeRequested, now, **request)], now)
            *_, stop, entry = (event for event in session.emitted if type(event) is OrderRequested)
            assert (stop.key, stop.role, entry.role) == (name, "stop", "entry")
            filled = int(entry.quantity) * rng.choice([0, 1, 3]) // 4
            answers = [self._answer(OrderAccepted, order, now) for order in (stop, entry)]
            answers += [self._fill(entry, now, filled, int(entry.quantity) - filled)] if filled else []
            session.commit(answers, now)
            entries.append((entry, stop, filled))
        session.clock(self.began_at)
        return entries

    def _miss(self, entries, rng):
        """Return the prices, fills and commands of the outage. A fill has the market's price of its time."""
        step_ns = self.downtime_ns // (TICKS + 1)
        fill_steps = {entry.key: sorted(rng.sample(range(TICKS), 2)) for entry, _, _ in entries}
        command_steps = rng.sample(range(TICKS), rng.choice([0, 1, 1, 3]))
        ticks = []
        urgent = []
        for step in range(TICKS):
            at = self.began_at + (step + 1) * step_ns
            for name, drift in self.drifts.items():
                change = rng.gauss(drift / TICKS, self.volatility / sqrt(TICKS))
                self._prices[name] = round(self._prices[name] * exp(change), 2)
                ticks.append(self._tick(name, at, self._prices[name]))

            for number, (entry, _, filled) in enumerate(entries, start=1):
                rest = int(entry.quantity) - filled
                first_step, second_step = fill_steps[entry.key]
                if step == first_step:
                    urgent.append(self._fill(entry, at + number, rest - 5, 5))
                elif step == second_step:
                    urgent.append(self._second_fill(entries[number - 1], at + number, rng))
            if step in command_steps:
                urgent.append(self._any_command(at + 10, rng))
        return Pending(ticks, urgent)

    def _second_fill(self, position, at, rng):
        """Return the entry's last fill, or else that of its stop, which closes the position."""
        entry, stop, _ = position
        if rng.random() < 0.5:
            return self._fill(entry, at, 5, 0)
        return self._fill(stop, at, int(entry.quantity) - 5, 0)

    def _any_command(self, at, rng):
        kind = rng.choice([control.BookPaused, control.BookResumed, control.KillSwitchPulled, control.RulesChanged])
        fields = {"changes": {"order_pct": 40.0}} if kind is control.RulesChanged else {}
        return self._command(kind, at, **fields)

    def _event(self, kind, key, at, **fields):
        return kind(id=f"input-{next(self._ids)}", key=key, occurred_at=at, observed_at=at, **fields)

    def _tick(self, name, at, price):
        return self._event(TradeTicked, name, at, price=price, size=1000.0)

    def _command(self, kind, at, **fields):
        return self._event(kind, NAME, at, operator="ann", **fields)

    def _answer(self, kind, order, at, **fields):
        return self._event(kind, order.key, at, book=NAME, order=order.id, **fields)

    def _fill(self, order, at, quantity, leaves):
        amounts = {"quantity": Decimal(quantity), "leaves_quantity": Decimal(leaves), "fee": Decimal(0)}
        return self._answer(
            OrderFilled, order, at, side=order.side, price=Decimal(str(self._prices[order.key])), **amounts
        )


def breakers_left_out(outage: Outage) -> set[str]:
    """Return the breakers that an outage's book lacks."""
    return {name for name, row in BREAKERS.items() if row.setting not in outage.breakers}
