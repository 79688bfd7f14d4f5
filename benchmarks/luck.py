"""Count how often the significance test or skill is right: `python -m benchmarks.luck`.

Each planted experiment is a sweep over a market with fat tails and clustered volatility. Its trials hold random
positions for about a week, and the one with the highest end equity is judged. In an experiment with skill, one trial
also earns an edge of a known annual Sharpe ratio. Nothing pays fees, which is the hardest case: they make luck rarer.
"""

import argparse
from collections.abc import Sequence

import numpy as np
from rich.console import Console
from rich.progress import track
from rich.table import Table

from quorum.reports.confidence_intervals import wilson
from tests.support.reports.luck_worlds import HOLDERS, TRIALS, WORLDS, YEAR, claims, finds_skill_in

STRENGTHS = (1.0, 2.0, 3.0, 4.0)


def _line(name: str, right: Sequence[Sequence[bool]]) -> list[str]:
    significance, deflated, naive = np.mean(right, axis=0)
    low, high = wilson(significance, len(right))
    return [
        name,
        f"{len(right):,}",
        f"{significance:.1%}",
        f"{low:.0%} to {high:.0%}",
        f"{deflated:.1%}",
        f"{naive:.1%}",
    ]


def main() -> None:
    """Print the share of right answers without skill, by world, and with skill, by strength."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--experiments", type=int, default=1000, help="with skill, and as many without")
    parser.add_argument("--days", type=int, default=2 * YEAR)
    options = parser.parse_args()
    without: dict[str, list[Sequence[bool]]] = {}
    skilled: dict[str, list[Sequence[bool]]] = {}
    for n in track(range(options.experiments), "experiments", console=Console(stderr=True), transient=True):
        world = WORLDS[n % len(WORLDS)]
        strength = STRENGTHS[n % len(STRENGTHS)]
        without.setdefault(world.name, []).append([not claim for claim in claims(world, 0.0, options.days, 2 * n)])
        skilled.setdefault(f"Sharpe ratio {strength:g}", []).append(claims(world, strength, options.days, 2 * n + 1))
    title = f"Right answers, with {TRIALS} trials over {options.days} days"
    table = Table("planted", "experiments", "significance", "95 % interval", "DSR ≥ 95 %", "PSR ≥ 95 %", title=title)
    for name, groups in (("no skill", without), ("skill", skilled)):
        table.add_row(*_line(name, [right for group in groups.values() for right in group]), style="bold")
        for part, group in groups.items():
            table.add_row(*_line(f"  {part}", group))
    Console(width=120).print(table)

    seeds = range(options.experiments // 2)
    table = Table("portfolio", "no edge", "Sharpe ratio 2", title="Skill found in five years without a closed trade")
    for holder in HOLDERS:
        shares = (np.mean([finds_skill_in(holder, edge, 1260, seed) for seed in seeds]) for edge in (0.0, 2.0))
        table.add_row(holder, *(f"{share:.1%}" for share in shares))
    Console(width=120).print(table)


if __name__ == "__main__":
    main()
