"""Count how often the verdict on luck or skill is right: `python -m benchmarks.luck`.

Each planted experiment is a sweep over a market with fat tails and clustered volatility. Its trials hold random
positions for about a week, and the one with the highest end equity is judged. In an experiment with skill, one trial
also earns an edge of a known annual Sharpe ratio. Nothing pays fees, which is the hardest case: they make luck rarer.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from math import sqrt
from typing import NamedTuple

import numpy as np
from rich.console import Console
from rich.progress import track
from rich.table import Table

from quorum.agents.common.frame import Floats
from quorum.reports.luck.sharpe import Record, probabilistic_sharpe
from quorum.reports.luck.verdict import LEVEL, edges_of, judge
from quorum.reports.measures.confidence_intervals import wilson

YEAR, TRIALS = 365, 50
STRENGTHS = (1.0, 2.0, 3.0, 4.0)


class World(NamedTuple):
    """How an experiment tries to fool the verdict."""

    name: str
    correlation: float = 0.5
    """Between the signals of any two trials."""
    is_bull: bool = False
    """The market has a Sharpe ratio of about 2, and the trials are long or flat."""
    smoothing: float = 0.0
    """Autocorrelation of the returns, as stale prices cause it."""
    is_hidden: bool = False
    """Only the winner's returns are known, and the log has the number of trials."""


WORLDS = (
    World("independent trials", correlation=0.0),
    World("similar trials", correlation=0.95),
    World("long in a bull market", is_bull=True),
    World("autocorrelated returns", smoothing=0.4),
    World("only the winner is shown", is_hidden=True),
)


def planted(world: World, strength: float, days: int, seed: int) -> tuple[Floats, Floats]:
    """Return the daily returns of the trials and of the market. The first trial has the edge."""
    random = np.random.default_rng(seed)
    volatility = 0.02 * np.exp(0.3 * _persistent(random.standard_normal(days), 0.95))
    market = volatility * random.standard_t(4, days) / sqrt(2) + world.is_bull * 0.0023
    common, own = random.standard_normal((days, 1)), random.standard_normal((days, TRIALS))
    signals = _persistent(sqrt(world.correlation) * common + sqrt(1 - world.correlation) * own, 0.9)
    returns = 0.2 * np.where(signals > 0, 1, 0 if world.is_bull else -1) * market[:, None]
    returns[:, 0] += strength / sqrt(YEAR) * edges_of(returns[:, :1], market).std()
    return _persistent(returns, world.smoothing), market


def _persistent(shocks: Floats, correlation: float) -> Floats:
    """Return an AR(1) process with the variance of the shocks."""
    values = shocks * sqrt(1 - correlation**2)
    for day in range(1, len(values) if correlation else 0):
        values[day] += correlation * values[day - 1]
    return values


def claims(world: World, strength: float, days: int, seed: int) -> tuple[bool, bool, bool]:
    """Return whether skill is claimed by the verdict, by the deflated Sharpe ratio, and by the winner's own PSR."""
    returns, market = planted(world, strength, days, seed)
    best = int(np.prod(1 + returns, axis=0).argmax())
    shown, chosen = (returns[:, [best]], 0) if world.is_hidden else (returns, best)
    verdict = judge(shown, chosen, TRIALS, YEAR, market)
    deflated = verdict.figures.deflated_sharpe if verdict.figures else 0.0
    naive = probabilistic_sharpe(Record.of(returns[:, best]))
    return verdict.finding == "skill", deflated >= 1 - LEVEL, naive >= 1 - LEVEL


def _line(name: str, right: Sequence[Sequence[bool]]) -> list[str]:
    verdict, deflated, naive = np.mean(right, axis=0)
    low, high = wilson(verdict, len(right))
    return [name, f"{len(right):,}", f"{verdict:.1%}", f"{low:.0%} to {high:.0%}", f"{deflated:.1%}", f"{naive:.1%}"]


def main() -> None:
    """Print the share of right answers without skill, by world, and with skill, by strength."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--experiments", type=int, default=1000, help="with skill, and as many without")
    parser.add_argument("--days", type=int, default=2 * YEAR)
    options = parser.parse_args()
    without: dict[str, list[Sequence[bool]]] = {}
    skilled: dict[str, list[Sequence[bool]]] = {}
    for n in track(range(options.experiments), "experiments", console=Console(stderr=True), transient=True):
        world, strength = WORLDS[n % len(WORLDS)], STRENGTHS[n % len(STRENGTHS)]
        without.setdefault(world.name, []).append([not claim for claim in claims(world, 0.0, options.days, 2 * n)])
        skilled.setdefault(f"Sharpe ratio {strength:g}", []).append(claims(world, strength, options.days, 2 * n + 1))
    title = f"Right answers, with {TRIALS} trials over {options.days} days"
    table = Table("planted", "experiments", "verdict", "95 % interval", "DSR ≥ 95 %", "PSR ≥ 95 %", title=title)
    for name, groups in (("no skill", without), ("skill", skilled)):
        table.add_row(*_line(name, [right for group in groups.values() for right in group]), style="bold")
        for part, group in groups.items():
            table.add_row(*_line(f"  {part}", group))
    Console(width=120).print(table)


if __name__ == "__main__":
    main()
