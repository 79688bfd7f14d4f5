"""Rules that read their position and ask for every kind of order, and what must hold for them besides the limits."""

from collections import Counter
from collections.abc import Iterator
from random import Random

from msgspec.structs import replace

from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.events.decisions import BreakerTripped, TradeApproved
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.operations import AlertRaised
from tests.support.simulation.accounts import MARKET, Violation
from tests.support.simulation.checker import LIQUIDATION
from tests.support.simulation.hostile import Run, Scenario
from tests.support.strategies.rules import rule_file

FALSE_ALARMS = "stray_answer", "exits_keep_failing", "partial_exits_keep_failing"

FLOOD = 25
ANSWERS = {
    "grid": "[Want(side * i / 4, limit=close - away * (i - rung), stop_pct=9 * pct) for i in range(5) if i != rung]",
    "safety orders": """[
        Want(side * 0.25, stop_pct=6 * pct, take_profit_pct=pct),
        Want(side * 0.5, limit=entry - away, take_profit_pct=pct),
        Want(side, limit=entry - 3 * away, take_profit_pct=pct),
    ]""",
    "pyramid": "[Want(side * i / 3, trigger=close + i * away, stop=close + (i - 2) * away) for i in range(1, 4)]",
    "either way": """[
        Want(side, trigger=close + away, stop=close - away, bars=3),
        Want(-side, trigger=close - away, limit=close - 2 * away, trail_pct=2 * pct),
    ]""",
    "scaling out": """[
        Want(side, limit=close - away / 2, stop_pct=4 * pct),
        Want(side * 0.5, limit=close + away, stop=entry - away),
        Want(FLAT, limit=close + 3 * away),
    ]""",
    "moving levels": "Want(side, stop=close - away * (1 + dice % 4), take_profit=close + away * (dice % 5 - 1))",
    "resizing": "Want(side * (1 + dice % 5) / 5, stop_pct=3 * pct, trail_pct=5 * pct)",
    "limit exit": "Want(FLAT, limit=close + away, bars=2) if held.side else Want(side, limit=close, stop_pct=2 * pct)",
    "no levels": (
        "Want(side, stop=REMOVE, take_profit=REMOVE) if held.side else Want(side, stop_pct=pct, take_profit_pct=pct)"
    ),
    "flat": "FLAT",
}
COUNTING_ANSWERS = {
    "quantity": "Want(side, quantity=(1 + dice % 7) * 400 / close, stop_pct=3 * pct)",
    "half": "Want(held.side / 2, quantity=held.quantity / 2) if held.side else side",
    "ladder of quantities": """[
        Want(side, quantity=500 / entry, stop_pct=6 * pct),
        Want(side, quantity=1_500 / entry, limit=entry - away),
    ]""",
    "exit and breakout": "[FLAT, Want(side, trigger=close + away, stop_pct=2 * pct, bars=2)]",
    "exit and dip": "[FLAT, Want(side, limit=close - away, stop_pct=2 * pct)]",
    **{name: ANSWERS[name] for name in ("resizing", "either way", "flat")},
}
"""Answers with quantities, or with an exit before their entries. They are apart, so known seeds keep their rule."""


def random_rule(random: Random, bar_s: int, pct: float, answers: dict[str, str] = ANSWERS) -> Code:
    """Return a rule that jumps between a few of the answers. Its levels are `pct` percent apart."""
    names = random.sample(list(answers), random.choice((1, 2, 3, 6)))
    side = "LONG if bar.close > mean else SHORT"
    lines = [
        f"n = int(bar.time / {bar_s}) % 9973",
        f"dice, pct, close = (n * n * {random.randrange(1, 999)} + n) % 1009, {pct}, abs(bar.close)",
        f"side = {random.choice((side, f'held.side or ({side})', 'LONG'))}",
        "entry, rung = held.entry or close, round(held.fraction * 4) if held.side == side else 0",
        "away = side * min(close, entry) * pct / 100",
        f"if dice % 11 < {random.choice((0, 5, 9))}:\n    return last",
        *(f"if dice // 11 % {len(names)} == {k}:\n    return {answers[name]}" for k, name in enumerate(names)),
    ]
    return rule_file("\n".join(lines), "held=position, mean=ema(5)")


def with_rule(book: Book, random: Random, pct: float, answers: dict[str, str] = ANSWERS) -> Book:
    code = random_rule(random, book.features.bar_s, pct, answers)
    exits = replace(book.exits, follow=random.choice(("ticks", "closes")))
    return replace(book, strategy=replace(book.strategy, rule=code), exits=exits)


def with_ladders(scenario: Scenario, answers: dict[str, str] = ANSWERS) -> Scenario:
    """Return a scenario with such a rule."""
    random = Random(f"{scenario.seed}/ladders")
    return scenario._replace(book=with_rule(scenario.book, random, random.choice((0.05, 0.3, 1.0, 3.0)), answers))


def floods(run: Run) -> Iterator[Violation]:
    """Yield the instruments in which the desk keeps approving trades without a new price."""
    approvals: Counter[str] = Counter()
    for event in run.events:
        if isinstance(event, MARKET):
            approvals.clear()
        elif isinstance(event, TradeApproved):
            approvals[event.key] += 1
            if approvals[event.key] == FLOOD:
                yield Violation("flood", event.observed_at, event.key, f"{FLOOD} approvals at the same prices")


def false_alarms(run: Run) -> Iterator[Violation]:
    """Yield what the desk holds against the simulated exchange, which keeps the contract."""
    # A liquidation rightly halts the book. `Checker` verifies that the account was ruined.
    liquidations = {each.id for each in run.events if isinstance(each, OrderFilled) and LIQUIDATION in each.order}
    for event in run.events:
        if isinstance(event, BreakerTripped) and event.rule == "invariant" and event.cause not in liquidations:
            yield Violation("false alarm", event.observed_at, event.key, event.reason)
        elif isinstance(event, AlertRaised) and event.code in FALSE_ALARMS:
            yield Violation("false alarm", event.observed_at, event.key, event.text)
