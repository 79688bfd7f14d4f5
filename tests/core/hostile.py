"""Runs the hostile markets of `tests.simulation` on the reconciling core, under the same checker.

`python -m tests.core.hostile FIRST END` checks a range of seeds. Voters and confirmations are taken out of the books.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterator
from random import Random

from msgspec.structs import replace

from quorum import rule
from quorum.indicators import adjusted_close, ema
from quorum.schemas.events.decisions import TradeProposed
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.targets import TargetsStated
from quorum.strategies.host.loading import load_strategy
from tests.core.runs import Replayed, replayed
from tests.simulation.accounts import Violation
from tests.simulation.actions import with_actions
from tests.simulation.breakers import with_breakers
from tests.simulation.checker import violations
from tests.simulation.hostile import RESIZING, Run, Scenario, scenario_of
from tests.simulation.ladders import false_alarms, floods, with_ladders
from tests.simulation.money import with_costs, with_currencies, wrong_fees
from tests.simulation.portfolios import with_portfolio
from tests.simulation.pretrade import with_checks
from tests.simulation.sessions import with_calendar


def covered_scenario(seed: int) -> Scenario:
    """Return a seed's market with the EMA cross, a ladder, a resizing rule or a portfolio, and some of the options."""
    scenario, random = scenario_of(seed), Random(f"{seed}/core")
    book, risk = scenario.book, scenario.book.risk
    book = replace(
        book,
        analysts=replace(book.analysts, models=()),
        strategy=replace(book.strategy, mode="advisory", rule=RESIZING if seed % 5 == 1 else "ema_cross"),
        risk=replace(risk, confirm_above_notional=None, sizing=risk.sizing.replace("kelly", "fixed_fraction")),
    )
    scenario = scenario._replace(book=book)
    for option in with_currencies, with_costs, with_checks, with_calendar, with_actions:
        if random.random() < 0.25:
            scenario = option(scenario)
    if random.random() < 0.25:
        breakers = with_breakers(scenario).book.breakers
        actions = {name: "stop" if action == "ask" else action for name, action in breakers.actions.items()}
        scenario = scenario._replace(book=replace(scenario.book, breakers=replace(breakers, actions=actions)))
    return with_ladders(scenario) if seed % 5 in (2, 3) else with_portfolio(scenario) if seed % 5 == 4 else scenario


def run(scenario: Scenario, frame_rows: int = 100_000) -> Replayed:
    book = scenario.book
    averages = ema(book.features.ema_fast, adjusted_close) - ema(book.features.ema_slow, adjusted_close)

    @rule(reenter=False)
    def ema_cross(bar: object, last: float, gap: float = averages) -> float:
        return float((gap > 0) - (gap < 0)) or last

    inputs = sorted([*scenario.commands, *scenario.backlogs], key=lambda each: each.observed_at)
    return replayed(
        book,
        load_strategy(book.strategy.code) if book.strategy.code else ema_cross,
        scenario.frame,
        inputs,
        frame_rows=frame_rows,
    )


def is_answered_at_first_chance(found: Violation, scenario: Scenario, done: Replayed) -> bool:
    """Return whether the checker calls a book idle that acts as soon as the moment, or the backlog, is over.

    The checker counts bars. This core decides once for all bars that arrive together, and not while it catches up.
    """
    if found.kind != "stuck" and "nothing is done" not in found.text:
        return False
    chance = found.at
    for backlog in sorted(scenario.backlogs, key=lambda each: each.observed_at):
        if backlog.observed_at <= chance < backlog.until:
            chance = backlog.until
    since = [each for each in done.events if found.at <= each.observed_at <= chance]
    is_proposed = any(isinstance(each, TradeProposed) and each.key == found.instrument for each in since)
    restated = {target.instrument for each in since if isinstance(each, TargetsStated) for target in each.targets}
    return is_proposed or found.instrument in restated or chance > done.loop.desk.now


def faults(scenario: Scenario, done: Replayed) -> Iterator[str]:
    finished = Run(scenario, done.with_market_data())
    book, found = scenario.book, violations(scenario.book, finished.events)
    if not book.strategy.code:  # only a file may add to a position, and only of the cross is it known what it wants
        as_file = replace(book, strategy=replace(book.strategy, rule=RESIZING))
        found = [*violations(as_file, finished.events), *(each for each in found if each.kind == "stuck")]
    for each in (*found, *wrong_fees(finished), *floods(finished), *false_alarms(finished)):
        if not is_answered_at_first_chance(each, scenario, done):
            yield f"{each.kind}: {each.instrument} at {each.at}: {each.text}"


if __name__ == "__main__":
    counts = Counter[str]()
    for number in range(*map(int, sys.argv[1:])):
        market = covered_scenario(number)
        found = next(faults(market, result := run(market)), "")
        counts.update(markets=1, fills=len(result.of(OrderFilled)), failed=bool(found))
        if found:
            print(f"seed {number}: {found}", flush=True)  # noqa: T201
    print(dict(counts))  # noqa: T201
    sys.exit(counts["failed"] > 0)
