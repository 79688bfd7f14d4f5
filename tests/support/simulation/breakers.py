"""Gives hostile scenarios more breakers, with random actions and resets, and checks `close` from the log."""

from collections.abc import Iterator
from decimal import Decimal
from itertools import groupby
from random import Random
from typing import Any, get_args

from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.breakers import BREAKERS, Reset
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import BreakerReset, BreakerResponse, BreakerTripped
from quorum.schemas.events.execution import OrderCanceled, OrderExpired, OrderFilled, OrderRejected, OrderRequested
from tests.support.simulation.accounts import Violation
from tests.support.simulation.hostile import Run, Scenario


def with_breakers(scenario: Scenario) -> Scenario:
    """Return a scenario whose breakers trip often."""
    random = Random(f"{scenario.seed}/breakers")
    limits: dict[str, Any] = {
        "max_rolling_loss_pct": 1.0,
        "max_move_pct": 3.0,
        "max_spread_bps": 5.0,
        "max_data_gap_s": 3 * scenario.book.features.bar_s,
        "max_slippage_bps": 40.0,
        "max_rejected_orders_pct": 4.0,
        "max_failed_verdicts_pct": 20.0,
        "max_disagreement_pct": 30.0,
    }
    settings = replace(scenario.book.breakers, **dict(random.sample(sorted(limits.items()), 3)))
    rules = [rule for rule in BREAKERS if settings.limit(rule)]
    actions = {rule: random.choice(get_args(BreakerResponse)) for rule in rules}
    resets = {rule: random.choice((*get_args(Reset), "cooldown", "cooldown")) for rule in rules}
    return scenario._replace(book=replace(scenario.book, breakers=replace(settings, responses=actions, resets=resets)))


def ignored_actions(run: Run) -> Iterator[Violation]:  # noqa: C901 # one case per event type
    """Yield the positions under `close` that end a moment with neither an exit nor a stop that is filling."""
    actions: dict[tuple[str, str], str] = {}
    held: dict[str, Decimal] = {}
    exits: dict[str, str] = {}
    retry_at: dict[str, int] = {}  # the venue has ended an exit, so the book may wait a minute

    def is_under(action: str, name: str) -> bool:
        return any(key in (name, run.scenario.book.name) for (_, key), each in actions.items() if each == action)

    stops = {each.id for each in run.events if isinstance(each, OrderRequested) and each.role == "stop"}
    ends_at = run.scenario.frame.observed_at.item(-1)
    for _, group in groupby((x for x in run.events if x.observed_at <= ends_at), lambda event: event.observed_at):
        events = list(group)
        for event in events:
            match event:
                case BreakerTripped():
                    actions[event.rule, event.key] = event.response
                case BreakerReset():
                    del actions[event.rule, event.key]
                case PositionChanged():
                    held[event.key] = event.quantity
                case OrderRequested(role="exit"):
                    exits[event.id] = event.key
                case OrderFilled(leaves_quantity=0):
                    exits.pop(event.order, None)
                case OrderFilled() if event.order in stops:
                    exits[event.order] = event.key
                case OrderCanceled() | OrderExpired() | OrderRejected() if event.order in stops:
                    exits.pop(event.order, None)
                case OrderCanceled() | OrderExpired() | OrderRejected() if event.order in exits:
                    retry_at[exits.pop(event.order)] = event.observed_at + NS_PER_MIN
        for name, quantity in held.items():
            may_wait = events[0].observed_at <= retry_at.get(name, 0)
            if quantity and is_under("close", name) and name not in exits.values() and not may_wait:
                yield Violation("not closing", events[0].observed_at, name, f"{quantity} are held without an exit")


def needless_halts(run: Run) -> Iterator[Violation]:
    """Yield the breakers that stay open for a closing position, although nothing that they cover is held or ordered."""
    held: dict[str, Decimal] = {}
    entries: dict[str, str] = {}
    for event in run.events:
        match event:
            case PositionChanged():
                held[event.key] = event.quantity
            case OrderRequested(role="entry"):
                entries[event.id] = event.key
            case OrderFilled(leaves_quantity=0) | OrderCanceled() | OrderExpired() | OrderRejected():
                entries.pop(event.order, None)
            case BreakerTripped(reason="a position is still closing"):
                exposed = {name for name, quantity in held.items() if quantity} | {*entries.values()}
                if not (exposed if event.key == run.scenario.book.name else event.key in exposed):
                    yield Violation("needless halt", event.observed_at, event.key, f"{event.rule} outlasts its reset")
