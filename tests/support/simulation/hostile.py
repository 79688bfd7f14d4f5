"""Generates hostile markets and books from seeds. `harness` runs them, and `checker` judges the results.

They include gaps, crashes, trading halts, thin volume, absurd votes, late data and erratic operators.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from decimal import Decimal
from itertools import groupby
from math import exp, floor, log10
from operator import attrgetter
from random import Random
from typing import Any, NamedTuple

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.ledger.money import FINEST_TICK
from quorum.market.frame import BAR, QUOTE, TRADE, WIDTH, Frame
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S, Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.book.costs import Fees
from quorum.schemas.book.execution import ExecutionSettings
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.book.lessons import RagSettings
from quorum.schemas.book.parse import with_values
from quorum.schemas.events.control import (
    BacklogFound,
    BookPaused,
    BookResumed,
    Command,
    KillSwitchPulled,
    RulesChanged,
    TradeRequested,
    TradeWithdrawn,
)
from tests.support.pinned import pinned
from tests.support.settings.idle import keeping_idle
from tests.support.strategies.rules import rule_file

START = 19_723 * NS_PER_DAY  # 2024-01-01
CASH = 100_000
NAMES = ("A/USD@x", "B/USD@x", "C/USD@x", "D/USD@x")
SIZING_BY_EMA = {1: "fixed_fraction", 2: "kelly", 3: "risk_per_trade", 5: "volatility"}
CHANGED = ("order_pct", "max_position_pct", "max_exposure_pct")
"""Risk limits that operators change during a run."""
LATENCIES_MS = (0, 0, 100, 100, 1_000, 5_000, 30_000, 60_000)
MODELS = ("m0", "m1", "m2")
SEEN_PRICES = (1e-12, 1e9)
"""Lowest and highest price of a walk, with room for stops and slippage."""
RESIZING = rule_file(
    """
    side = LONG if bar.close > mean else SHORT
    return Want(side * (0.2 + bar.time / 60 % 7 / 10), stop=bar.close * (1 - side * 0.02))
    """,
    "mean=ema(10)",
)
"""A rule that changes its size and its stop with every bar."""


class Row(NamedTuple):
    """A market event, with its fields in the order of a frame's columns."""

    observed_at: int
    kind: int
    instrument: int
    number: int
    occurred_at: int
    values: tuple[float, ...]


class Scenario(NamedTuple):
    """Everything about a run that does not depend on what the book does."""

    seed: int
    book: Book
    frame: Frame
    inputs: Sequence[Event] = ()
    """Commands, texts and the like."""
    options: tuple[str, ...] = ()
    """Names from the table in `options`."""

    @property
    def bar_min(self) -> int:
        """Length of a bar, in minutes."""
        return self.book.features.bar_s // 60

    def time(self, share: float) -> int:
        """Return the whole minute at which a share of the market data has passed."""
        length = self.frame.observed_at.item(-1) - START
        return START + int(share * length) // NS_PER_MIN * NS_PER_MIN

    def with_settings(self, values: Mapping[str, object]) -> Scenario:
        """Return the scenario with other settings, which are named by their dotted paths."""
        settings = with_values(msgspec.json.decode(settings_of(self.book)), msgspec.to_builtins(values))
        return self._replace(book=keeping_idle(settings))

    def with_input(self, kind: type[Event], share: float, **fields: Any) -> Scenario:
        """Return the scenario with one more input, once a share of the market data has passed."""
        at = self.time(share)
        fields.setdefault("key", self.book.name)
        if issubclass(kind, Command):
            fields["operator"] = "ann"
        event = kind(id=f"input-{len(self.inputs)}", occurred_at=at, observed_at=at, **fields)
        return self._replace(inputs=[*self.inputs, event])


class Run(NamedTuple):
    """Result of a scenario: all events, with market data, in the order in which they were journaled or derived."""

    scenario: Scenario
    events: list[Event]

    @property
    def journal(self) -> list[Event]:
        """The journal records."""
        return [entry for entry, *_ in self._moments()]

    @property
    def answers(self) -> list[list[Event]]:
        """For each journal record, the events that follow from it."""
        return [answers for _, *answers in self._moments()]

    def _moments(self) -> Iterator[list[Event]]:
        return (list(events) for _, events in groupby(self.events, attrgetter("seq")))


# Markets


class Walk:
    """Random walk of one instrument's price, bar by bar."""

    def __init__(self, random: Random, price: float, tick: float) -> None:
        self.random = random
        self.price = price
        self.tick = tick
        self.volatility = random.choice((0.0003, 0.002, 0.01, 0.03))
        self.jumps = random.choice((0.0, 0.005, 0.03))
        self.volume = CASH / price * random.choice((0.001, 0.01, 0.1, 1.0, 1000.0))
        self.drift = 0.0

    def on_tick(self, price: float) -> float:
        """Round a price to the tick size, within the allowed range."""
        low, high = SEEN_PRICES
        return float(f"{max(self.tick, round(min(max(price, low), high) / self.tick) * self.tick):.12g}")

    def next(self) -> tuple[float, float, float, float, float]:
        """Return open, high, low, close and volume of the next bar."""
        random = self.random
        if random.random() < 0.03:
            self.drift = random.choice((-1, 0, 1)) * self.volatility * random.random()
        first = self.price
        if random.random() < self.jumps:
            first *= exp(random.choice((-1, 1)) * random.choice((0.02, 0.1, 0.5, 1.5)) * random.random())
        move = self.drift + random.gauss(0, self.volatility)
        if random.random() < self.jumps:
            move += random.choice((-1, 1)) * random.choice((0.05, 0.3, 1.5)) * random.random()
        last = first * exp(move)
        high = max(first, last)
        low = min(first, last)
        wick = self.volatility * random.random()
        if random.random() < self.jumps / 2:  # a flash crash or spike that recovers within the bar
            wick = random.choice((0.1, 0.5, 1.5))
        if random.random() < 0.5:
            high *= exp(wick)
        else:
            low *= exp(-wick)
        volume = 0.0 if random.random() < 0.02 else self.volume * random.random()
        self.price = self.on_tick(last)
        prices = (self.on_tick(first), self.on_tick(high), self.on_tick(low), self.price)
        if not volume and len(set(prices)) > 1:
            volume = 1e-18  # too thin for a lot; 0 would count as missing, and set no limit
        return (*prices, float(f"{volume:.6g}"))


def _rows(random: Random, index: int, walk: Walk, bars: int, interval_ns: int, late_ns: int) -> Iterator[Row]:
    """Yield one instrument's market data with halts: bars, ticks, or first bars and then ticks."""
    ticks_from = random.choice((*[bars] * 8, 0, bars // 2))
    quoted = random.random() < 0.5
    halts = random.choice((0.0, 0.005, 0.02))
    halted_to = 0
    number = 0
    for count in range(bars):
        first, high, low, last, volume = walk.next()
        if random.random() < halts:
            halted_to = count + random.choice((1, 5, 15, 40))
        if count < halted_to:
            continue
        opened_at = START + count * interval_ns
        closed_at = opened_at + interval_ns
        if count < ticks_from:
            values = (first, high, low, last, volume, float(interval_ns))
            yield Row(closed_at + late_ns, BAR, index, opened_at, closed_at, values)
            continue
        for part, price in enumerate((first, low, high, last)):
            number += 1
            at = opened_at + (part + 1) * interval_ns // 5
            size = max(volume / 4, 1e-9)
            if quoted and part % 2:
                yield Row(at + late_ns, QUOTE, index, number, at, (price, price + walk.tick, size, size, 0.0, 0.0))
            else:
                yield Row(at + late_ns, TRADE, index, number, at, (price, size, 1.0, 0.0, 0.0, 0.0))


def _stalled(random: Random, rows: list[Row], last_at: int) -> list[Row]:
    """Delay all events in a few random time spans to the end of their span, as a stalled producer does."""
    for _ in range(random.choice((0, 0, 1, 2))):
        begin = random.randrange(START, last_at)
        end = begin + (last_at - START) * random.choice((1, 5, 20)) // 300
        rows = [row._replace(observed_at=end) if begin <= row.observed_at < end else row for row in rows]
    return rows


def frame_of(rows: Sequence[Row], names: tuple[str, ...]) -> Frame:
    """Return rows as a frame in journal order."""
    rows = sorted(rows, key=lambda row: (row.observed_at, row.kind == BAR, row.instrument, row.number))
    columns = np.array([row[:5] for row in rows], np.int64).reshape(-1, 5).T
    observed_at, kind, instrument, number, occurred_at = map(np.ascontiguousarray, columns)
    values = np.array([row.values for row in rows], np.float64).reshape(-1, WIDTH)
    return Frame(names, kind, instrument, number, occurred_at, observed_at, values)


# Books


def _instrument(random: Random, name: str) -> tuple[dict[str, Any], float]:
    """Return an instrument's settings and its first price."""
    magnitude = random.choice((0, 1, 2, 2, 3, 4, 4, -5, 6))
    price = random.uniform(1, 10) * 10.0**magnitude
    tick = Decimal(1).scaleb(floor(log10(price)) - random.choice((2, 3, 4, 5)))
    multiplier = random.choice((1, 1, 1, 1, 5, 50)) if price < CASH / 100 else 1
    worth = CASH * random.choice((1e-6, 1e-4, 1e-3, 0.02)) / price / multiplier
    lot = Decimal(1).scaleb(round(log10(worth)))
    section = {
        "id": name,
        "lot_size": f"{lot:f}",
        "tick_size": f"{tick:f}",
        "multiplier": str(multiplier),
        "min_notional": random.choice(("1", "10", "500")),
        "shortable": random.random() < 0.7,
    }
    return section, price


def without_limits(scenario: Scenario) -> Scenario:
    """Return a scenario whose book states no size and no limit on it, until an operator imposes one."""
    book = scenario.book
    risk = replace(book.risk, order_pct=None, max_position_pct=None, max_exposure_pct=None, may_rise_to={})
    instruments = tuple(replace(each, min_notional=Decimal(0)) for each in book.instruments)
    return scenario._replace(book=replace(book, risk=risk, instruments=instruments))


def maybe(random: Random, chance: float, *values: Any) -> Any:
    """Return one of the values with this probability, and otherwise None."""
    return random.choice(values) if random.random() < chance else None


def _book(random: Random, instruments: list[dict[str, Any]], minutes: int) -> Book:
    voted = random.random() < 0.6
    fast = random.choice((1, 2, 3, 5))
    order_pct = random.choice((5.0, 10.0, 25.0, 50.0, 100.0))
    settings = {
        "name": "hostile",
        "instruments": instruments,
        "cash": CASH,
        "mark_every_min": 60 * minutes,
        "features": {
            "bar_s": 60 * minutes,
            "ema_fast": fast,
            "ema_slow": fast + random.choice((1, 2, 5)),
            "atr": random.choice((2, 5)),
        },
        "analysts": {"models": MODELS if voted else (), "every_min": random.choice((5, 15)) * minutes},
        "models": {name: {"kind": "trend"} for name in MODELS},
        "consensus": {"agree": random.choice((1, 2, 2, 3)) if voted else 1},
        "strategy": {
            "mode": random.choice(("consensus", "override", "advisory")) if voted else "advisory",
            "rule": random.choice(("ema_cross", "ema_cross", "none")) if voted else "ema_cross",
            "bias_ttl_min": random.choice((15, 60)) * minutes,
            "override_confidence": 0.6,
            "hold_exits": random.random() < 0.3,
            "stop_atr": maybe(random, 0.7, 0.5, 1.0, 2.0, 5.0),
            "take_profit_atr": maybe(random, 0.4, 0.5, 2.0, 5.0),
        },
        "risk": {
            "order_pct": order_pct,
            "order_quantity": (quantity := maybe(random, 0.1, instruments[0]["lot_size"])),
            "sizing": "fixed_fraction" if quantity or order_pct < 50.0 else SIZING_BY_EMA[fast],
            "min_kelly_trades": 2,
            "scale_by_conviction": random.random() < 0.5,
            "max_position_pct": random.choice((5.0, 25.0, 25.0, 100.0, 300.0)),
            "max_exposure_pct": random.choice((25.0, 50.0, 100.0, 400.0)),
            "max_order_notional": maybe(random, 0.1, 2_000.0, 20_000.0),
            "max_orders_per_day": maybe(random, 0.15, 1, 3, 20),
            "max_price_age_s": random.choice((60, 300, 300 * minutes)),
            "confirm_above_notional": maybe(random, 0.1, 1_000.0, 20_000.0),
            "may_rise_to": random.choice(({}, dict.fromkeys(CHANGED, 400.0))),
        },
        "breakers": {
            "max_drawdown_pct": maybe(random, 0.3, 5.0, 20.0),
            "max_daily_loss_pct": maybe(random, 0.4, 0.5, 2.0),
            "max_losing_streak": maybe(random, 0.3, 2, 3),
            "flash_move_pct": maybe(random, 0.4, 1.0, 5.0),
            "max_failed_votes": maybe(random, 0.3, 1, 3),
            "cooldown_min": random.choice((1, 10, 60)) * minutes,
        },
        "venue": {
            "latency_ms": random.choice(LATENCIES_MS),
            "slippage_bps": random.choice((0.0, 1.0, 50.0)),
            "max_volume_pct": random.choice((1.0, 10.0, 10.0, 100.0, None)),
        },
    }
    return keeping_idle(pinned(settings))


# Operators


def _commands(random: Random, last_at: int) -> list[Event]:
    """Return commands at random times; most pauses and kill switches are followed by a resume."""
    commands: list[Event] = []

    def add(kind: Callable[..., Event], at: int, **fields: Any) -> None:
        ident = f"command-{len(commands)}"
        commands.append(kind(id=ident, key="hostile", occurred_at=at, observed_at=at, operator="ann", **fields))

    for _ in range(random.choice((0, 0, 1, 2, 4))):
        at = random.randrange(START, last_at)
        kind = random.choice((BookPaused, KillSwitchPulled, RulesChanged, BookResumed))
        if kind is RulesChanged:
            name = random.choice(CHANGED)
            add(kind, at, changes={name: random.choice((1.0, 10.0, 60.0))})
            continue
        add(kind, at)
        if kind is not BookResumed and random.random() < 0.8:
            add(BookResumed, random.randrange(at, last_at + 1))
    return sorted(commands, key=lambda command: command.observed_at)


def _backlogs(random: Random, last_at: int) -> list[BacklogFound]:
    """Return random backlogs, as a sequencer reports them after an outage."""
    found = []
    for number in range(random.choice((0, 0, 1, 3))):
        at = random.randrange(START, last_at)
        until = at + (last_at - START) * random.choice((1, 3, 30)) // 300
        name = f"backlog-{number}"
        found.append(BacklogFound(id=name, key="hostile", occurred_at=at, observed_at=at, until=until))
    return found


def scenario_of(seed: int) -> Scenario:
    """Return the scenario of a seed."""
    random = Random(seed)
    late = Random(f"{seed}/late")
    interval_ns = NS_PER_DAY if random.random() < 0.15 else NS_PER_MIN
    minutes = interval_ns // NS_PER_MIN
    names = NAMES[: random.choice((1, 1, 2, 4))]
    bars = 300 // len(names)
    late_ns = random.choice((0, 0, 500 * NS_PER_MS, 2 * NS_PER_S))
    last_at = START + bars * interval_ns
    sections = list[dict[str, Any]]()
    rows = list[Row]()
    for index, name in enumerate(names):
        section, price = _instrument(random, name)
        sections.append(section)
        walk = Walk(random, price, float(section["tick_size"]))
        rows += _stalled(late, [*_rows(random, index, walk, bars, interval_ns, late_ns)], last_at)
    book = _book(random, sections, minutes)
    return Scenario(seed, book, frame_of(rows, names), [*_commands(random, last_at), *_backlogs(late, last_at)])


def with_manual_trades(scenario: Scenario) -> Scenario:
    """Return a scenario in which an operator also requests and withdraws trades, some of them absurd."""
    random = Random(f"{scenario.seed}/manual")
    frame = scenario.frame
    commands = list(scenario.inputs)
    for number in range(random.choice((5, 20, 60))):
        row = random.randrange(len(frame))
        target = random.choice(("long", "short", "flat"))
        at = frame.observed_at.item(row) + random.choice((0, 1, 30)) * NS_PER_S
        price = frame.values.item(row, 0)
        side = 1 if target == "long" else -1
        instrument = scenario.book.instruments[frame.instrument.item(row)]
        terms: dict[str, Any] = {"target": target, "needs_confirmation": random.random() < 0.5}
        if target != "flat":
            terms["max_quantity"] = maybe(random, 0.5, *(instrument.lot_size * n / 2 for n in (1, 7, 2_001, 10**9)))
            for name, chance, away in (("stop", 0.8, -side), ("take_profit", 0.3, side), ("limit", 0.3, -side / 10)):
                levels = (price * (1 + away * part) for part in (-0.01, 0.002, 0.02, 0.05, 0.2, 0.9))
                terms[f"{name}_price"] = maybe(random, chance, *levels)
        sender: dict[str, Any] = {"key": "hostile", "operator": "ann", "occurred_at": at, "observed_at": at}
        commands.append(TradeRequested(id=f"request-{number}", instrument=instrument.id, **sender, **terms))
        if random.random() < 0.3:
            sender["occurred_at"] = sender["observed_at"] = at + random.choice((0, 10, 200)) * NS_PER_S
            commands.append(TradeWithdrawn(id=f"withdrawal-{number}", request=f"request-{number}", **sender))
    book = replace(scenario.book, risk=replace(scenario.book.risk, manual_trades=True))
    return scenario._replace(book=book, inputs=commands)


def with_style(scenario: Scenario) -> Scenario:
    """Return a scenario whose entries are limit orders."""
    random = Random(f"{scenario.seed}/style")
    bar_s = scenario.book.features.bar_s
    execution = ExecutionSettings(
        style="post_only" if scenario.seed % 5 in (2, 3) else "limit",
        offset_bps=random.choice((0.0, 1.0, 30.0)),
        lifetime_s=maybe(random, 0.7, bar_s // 4, bar_s * 3 // 2, bar_s * 20),
    )
    return scenario._replace(book=replace(scenario.book, execution=execution))


def with_routing(scenario: Scenario) -> Scenario:
    """Return a scenario with a second venue for the first symbol, with other prices, lots and fees, and with gaps."""
    random = Random(f"{scenario.seed}/routing")
    book = scenario.book
    frame = scenario.frame
    first = book.instruments[0]
    index = len(book.instruments)
    lot = first.lot_size * random.choice((1, 10))
    shortable = random.random() < 0.7
    second = replace(first, id="A/USD@y", lot_size=lot, shortable=shortable)
    rows = rows_of(scenario)
    walk = Walk(random, 1.0, float(first.tick_size or FINEST_TICK))
    for row in [row for row in rows if row.instrument == 0 and random.random() < 0.9]:
        count = {BAR: 4, QUOTE: 2, TRADE: 1}[row.kind]
        factor = random.uniform(0.997, 1.003)
        prices = (walk.on_tick(price * factor) for price in row.values[:count])
        rows.append(row._replace(instrument=index, values=(*prices, *row.values[count:])))
    book = replace(
        book,
        instruments=(*book.instruments, second),
        execution=replace(book.execution, route=True),
        venue=replace(book.venue, fees={"y": Fees(maker_bps=-1.0, taker_bps=4.0)}),
    )
    return scenario._replace(book=book, frame=frame_of(rows, (*frame.instruments, second.id)))


def random_exits(random: Random, minutes: int = 1) -> ExitSettings:
    """Return settings that manage positions on ticks, in several ways at once. `minutes` is the length of a bar."""
    return ExitSettings(
        follow="ticks",
        trail_atr=maybe(random, 0.6, 0.2, 0.5, 2.0),
        trail_pct=maybe(random, 0.3, 0.3, 5.0),
        break_even_atr=maybe(random, 0.5, 0.1, 1.0),
        min_step_atr=random.choice((0.001, 0.1, 0.25)),
        max_hold_min=maybe(random, 0.4, minutes, 10 * minutes),
        stop_pct=maybe(random, 0.4, 0.2, 3.0, 60.0),
        take_profit_pct=maybe(random, 0.3, 0.2, 5.0, 150.0),
    )


def with_exits(scenario: Scenario) -> Scenario:
    """Return a scenario whose positions are managed."""
    seed = scenario.seed
    book = scenario.book
    exits = random_exits(Random(f"{seed}/exits"), book.features.bar_s // 60)
    strategy = replace(book.strategy, stop_atr=book.strategy.stop_atr or (None if exits.stop_pct else 3.0))
    if seed % 11 in (2, 5, 8, 9):
        exits = replace(exits, follow="closes")
    if seed % 7 in (3, 4):
        exits = replace(exits, min_resize_pct=10.0)
        strategy = replace(strategy, rule=RESIZING)
    return scenario._replace(book=replace(book, exits=exits, strategy=strategy))


def with_memory(scenario: Scenario) -> Scenario:
    """Return a scenario whose entries are judged by similar trades."""
    is_shown = bool(scenario.book.asked) and not scenario.book.rollout.candidates
    rag = RagSettings(min_similar_trades=2, max_trades=5, show_to_models=is_shown)
    return scenario._replace(book=replace(scenario.book, rag=rag))


def rows_of(scenario: Scenario) -> list[Row]:
    frame = scenario.frame
    columns = frame.observed_at, frame.kind, frame.instrument, frame.number, frame.occurred_at, frame.values
    return [Row(*row) for row in zip(*(column.tolist() for column in columns), strict=True)]
