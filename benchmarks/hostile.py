"""Replay hostile markets from seeds and check every log against the risk invariants.

`python -m benchmarks.hostile --mixed --runs 5000` prints violations with their seeds; `--seed N --runs 1 --show`
prints every event of one run. With `--edits`, the settings of each book change while it trades. Exits with status 1 if
an invariant was broken.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from random import Random

from rich.console import Console
from rich.progress import track
from rich.table import Table

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.codec import encode
from quorum.schemas.events.accounting import OutcomeMeasured, PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged, BookChangeRefused
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from quorum.schemas.events.verdicts import QuestionAsked
from tests.simulation.accounts import Violation
from tests.simulation.actions import with_actions
from tests.simulation.breakers import ignored_actions, needless_halts, with_breakers
from tests.simulation.changing import run_with_changes
from tests.simulation.checker import violations
from tests.simulation.hostile import (
    Run,
    managed_scenario_of,
    run,
    scenario_of,
    styled_scenario_of,
    with_exits,
    with_memory,
    without_limits,
)
from tests.simulation.ladders import false_alarms, floods, with_ladders
from tests.simulation.money import with_costs, with_currencies, with_odd_prices, wrong_fees
from tests.simulation.portfolios import with_portfolio, with_voted_weights
from tests.simulation.pretrade import with_checks
from tests.simulation.sessions import with_calendar

SHOWN_SEEDS = 5
EDITED_SHARE, OPTION_SHARE = 0.1, 0.3
"""Shares of the mixed runs whose settings change, and that have any one of the other options."""
ENVELOPE = frozenset(("id", "key", "occurred_at", "observed_at", "book", "seq", "cause", "v", "approval"))
NOT_PRINTED = (ClockTicked, QuestionAsked, OutcomeMeasured)
MARKET = (BarClosed, TradeTicked, QuoteTicked)


def counted(events: Sequence[Event]) -> Iterator[str]:
    """Yield the summary column of each event that is counted."""
    stops: set[str] = set()
    held: dict[str, int] = {}
    for event in events:
        if isinstance(event, OrderRequested) and event.role == "stop":
            stops.add(event.id)
        elif isinstance(event, OrderFilled):
            yield "fills"
            if event.order in stops:
                stops.discard(event.order)
                yield "stops hit"
        elif isinstance(event, BreakerTripped):
            yield "breakers tripped"
        elif isinstance(event, BookChanged):
            yield "changes"
        elif isinstance(event, BookChangeRefused):
            yield "refused"
        elif isinstance(event, PositionChanged):
            sign = (event.quantity > 0) - (event.quantity < 0)
            if held.get(event.instrument, 0) * sign < 0:
                yield "reversals"
            held[event.instrument] = sign or held.get(event.instrument, 0)  # a reversal passes through flat


def described(event: Event) -> str:
    """Format an event as one line with its time, type and fields."""
    at = datetime.fromtimestamp(event.observed_at / NS_PER_S, UTC)
    fields = (name for name in event.__struct_fields__ if name not in ENVELOPE)
    default = dict(zip(reversed(event.__struct_fields__), reversed(event.__struct_defaults__), strict=False))
    values = {name: getattr(event, name) for name in fields}
    shown = " ".join(f"{name}={value}" for name, value in values.items() if value != default.get(name, ...))
    late = event.observed_at - event.occurred_at
    return f"{at:%m-%d %H:%M:%S.%f} {event.id[:6]:6} {type(event).__name__} {event.key} {shown}" + (
        f" (occurred {late / NS_PER_S:g} s before)" if late else ""
    )


def check_seed(
    seed: int,
    *,
    edits: bool = False,
    styles: bool = False,
    checks: bool = False,
    breakers: bool = False,
    exits: bool = False,
    ladders: bool = False,
    money: bool = False,
    portfolios: bool = False,
    voted: bool = False,
    actions: bool = False,
    calendar: bool = False,
    memory: bool = False,
    unlimited: bool = False,
) -> tuple[Run, list[Violation]]:
    """Replay a seed and return its violations; an exception counts as one."""
    if styles or breakers:
        scenario = with_exits(styled_scenario_of(seed)) if exits else styled_scenario_of(seed)
    else:
        scenario = managed_scenario_of(seed) if exits else scenario_of(seed)
    scenario = with_ladders(scenario) if ladders else scenario
    scenario = with_odd_prices(scenario) if money and seed % 3 == 0 else scenario
    scenario = with_costs(with_currencies(scenario)) if money else scenario
    scenario = with_breakers(scenario) if breakers else scenario
    scenario = with_checks(scenario) if checks else scenario
    scenario = with_calendar(scenario) if calendar else scenario
    scenario = with_actions(scenario) if actions else scenario
    scenario = with_portfolio(scenario) if portfolios else scenario
    scenario = with_voted_weights(scenario) if voted else scenario
    scenario = with_memory(scenario) if memory and not scenario.book.has_portfolio else scenario
    scenario = without_limits(scenario) if unlimited else scenario
    try:
        if edits:
            simulated = run_with_changes(seed, every=4)
            described = zip(simulated.journal, simulated.answers, strict=True)
            return Run(
                scenario, [event for entry, answers in described for event in (entry, *answers)]
            ), simulated.found
        market_run = run(scenario)
    except Exception as error:  # noqa: BLE001 # the other seeds must run after any failure
        return Run(scenario, []), [Violation("raised", 0, "", f"{type(error).__name__}: {error}")]
    return market_run, all_violations(market_run)


def all_violations(finished: Run) -> list[Violation]:
    """Return what any of the checks finds in a run."""
    checks = ignored_actions, needless_halts, wrong_fees, floods, false_alarms
    others = (found for check in checks for found in check(finished))
    return [*violations(finished.scenario.book, finished.events), *others]


def mixed_options(seed: int) -> dict[str, bool]:
    """Return the options that `--mixed` draws for a seed."""
    random = Random(f"{seed}/mixed")  # noqa: S311 - no secret
    if random.random() < EDITED_SHARE:
        return {"edits": True}
    strategy = random.choice(("", "", "", "", "ladders", "ladders", "portfolios", "voted"))
    options = ("styles", "breakers", "exits", "actions", "calendar", "checks", "money", "memory", "unlimited")
    return dict.fromkeys(filter(None, (strategy, *(name for name in options if random.random() < OPTION_SHARE))), True)


def show(finished: Run, found: Sequence[Violation]) -> None:
    """Print every event of a run, with each violation at its time."""
    print(encode(finished.scenario.book).decode())
    waiting = list(reversed(found))
    for event in finished.events:
        while waiting and waiting[-1].at < event.observed_at:
            broken = waiting.pop()
            print(f">>> {broken.kind}, {broken.instrument}: {broken.text}")
        if not isinstance(event, NOT_PRINTED):
            print(described(event))
    for broken in reversed(waiting):
        print(f">>> {broken.kind}, {broken.instrument}: {broken.text}")


def main() -> None:
    """Replay the seeds and print a summary."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1, help="seed of the first run; each further run uses the next")
    parser.add_argument("--styles", action="store_true", help="use every execution style, and routing")
    parser.add_argument("--breakers", action="store_true", help="use every breaker, action and reset")
    parser.add_argument("--exits", action="store_true", help="move stops, take profits in parts, and add")
    parser.add_argument("--ladders", action="store_true", help="trade rules that ask for every kind of order")
    parser.add_argument("--actions", action="store_true", help="add splits, dividends and delistings")
    parser.add_argument("--voted", action="store_true", help="trade towards the weights of three random voters")
    parser.add_argument("--portfolios", action="store_true", help="trade towards the weights of a portfolio")
    parser.add_argument("--calendar", action="store_true", help="close the market for a part of every hour")
    parser.add_argument("--edits", action="store_true", help="change the settings while the book trades")
    parser.add_argument("--checks", action="store_true", help="add random pre-trade checks")
    parser.add_argument("--money", action="store_true", help="add currencies, every cost, and prices below zero")
    parser.add_argument("--memory", action="store_true", help="judge entries by similar trades")
    parser.add_argument("--unlimited", action="store_true", help="state no size, and no limit on position or exposure")
    parser.add_argument("--mixed", action="store_true", help="let each seed draw its own set of these options")
    parser.add_argument("--show", action="store_true", help="print every event of each run")
    arguments = parser.parse_args()
    options = {name: is_on for name, is_on in vars(arguments).items() if name not in ("runs", "seed", "show", "mixed")}
    if (arguments.edits or arguments.mixed) and sum(options.values()) + arguments.mixed > 1:
        parser.error("--edits and --mixed choose their own settings; leave out the options that choose others")
    console = Console(width=120)
    counts: Counter[str] = Counter()
    broken: dict[str, list[tuple[int, Violation]]] = defaultdict(list)
    for seed in track(
        range(arguments.seed, arguments.seed + arguments.runs), "replaying", console=Console(stderr=True)
    ):
        finished, found = check_seed(seed, **(mixed_options(seed) if arguments.mixed else options))
        counts.update(counted(finished.events))
        if arguments.show:
            show(finished, found)
        for violation in found:
            broken[violation.kind].append((seed, violation))
    names = (
        "fills",
        "reversals",
        "stops hit",
        "breakers tripped",
        *(("changes", "refused") if arguments.edits else ()),
    )
    table = Table("runs", *names)
    table.add_row(f"{arguments.runs:,}", *(f"{counts[name]:,}" for name in names))
    console.print(table)
    table = Table("broken promise", "times", "runs", "seeds", "the first")
    for kind, found_ones in sorted(broken.items()):
        seeds = list(dict.fromkeys(seed for seed, _ in found_ones))
        shown = " ".join(map(str, seeds[:SHOWN_SEEDS])) + (" …" if len(seeds) > SHOWN_SEEDS else "")
        first = found_ones[0][1]
        table.add_row(kind, f"{len(found_ones):,}", f"{len(seeds):,}", shown, f"{first.instrument} {first.text}")
    console.print(table if broken else "all promises were kept")
    sys.exit(1 if broken else 0)


if __name__ == "__main__":
    main()
