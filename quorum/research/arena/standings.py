"""Turns the backtests of an arena into standings, and says what they show."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import numpy as np
from msgspec.structs import replace

from quorum.reports.measures.sweep_outcomes import Outcome
from quorum.reports.measures.trading_days import returns_per_year
from quorum.reports.pages.arena import Standing
from quorum.research.arena import significance
from quorum.research.arena.entrants import COIN, HOLD
from quorum.research.luck.verdict import LEVEL, judge
from quorum.schemas.events.verdicts import NOTHING

Results = Mapping[str, Sequence[Outcome]]
"""The outcome of each sample, by entrant."""
SKILL, PREDICTS, MEMORY, CHANCE, UNKNOWN = "skill", "predicts", "memory", "could be luck", "too few days"
_SENTENCES = {
    SKILL: "Votes and profit are more than luck for {}; confirm that on new data.",
    PREDICTS: "The votes of {} predict prices, but no profit beyond luck is shown.",
    MEMORY: "The memory test finds that this period is known to {}.",
}


def median_sample(samples: Sequence[Outcome]) -> Outcome:
    """Return the sample with the median return, the lower of two. Their mean would be smoother than any account."""
    return sorted(samples, key=lambda each: each.end_equity)[(len(samples) - 1) // 2]


def standings_of(results: Results, trials: int, periods_per_year: int) -> list[Standing]:
    """Measure the entrants, the highest return first."""
    returns = [np.array([each.returns for each in samples]) for samples in results.values()]
    standings = []
    for (name, samples), own, ranks in zip(results.items(), returns, significance.rank_ranges(returns), strict=True):
        votes = significance.columns([each.votes.days for each in samples])
        standing = Standing(
            name=name,
            is_baseline=name in (COIN, HOLD),
            ranks=ranks,
            return_pct=significance.total_return(own),
            drawdown_pct=significance.drawdown(own),
            sample_returns_pct=np.round(100 * (np.prod(1 + own, axis=1) - 1), 4).tolist(),
            accuracy_pct=significance.share(
                *map(votes.__getitem__, ("rose", "moved") if name == HOLD else ("right", "staked"))
            ),
        )
        standings.append(standing if name == HOLD else _judged(standing, samples, trials, periods_per_year))
    return sorted(standings, key=lambda each: -each.return_pct.value)


def _judged(standing: Standing, samples: Sequence[Outcome], trials: int, periods_per_year: int) -> Standing:
    """Add the tests. Profit alone is no skill, because the book's rule may have made it."""
    run, votes = median_sample(samples), [each.votes for each in samples]
    yearly = returns_per_year(run.days, periods_per_year)
    own, market, cash = np.array((run.returns, run.market, run.cash_returns))
    luck = judge(own[:, None], 0, trials, yearly, market, cash=cash[:, None], trades=run.trades)
    chance = significance.votes_p_value(significance.columns([each.days for each in votes]), trials)
    shown = SKILL if luck.finding == "skill" else PREDICTS
    return replace(
        standing,
        failure_pct=round(100 * sum(each.failed_share for each in votes) / len(votes), 4),
        cost_usd=round(sum((each.cost_usd for each in votes), NOTHING) / len(votes), 6),
        votes_p_value=chance,
        profit_p_value=luck.figures.chance if luck.figures else None,
        luck=luck.sentence,
        finding=UNKNOWN if chance is None else CHANCE if chance > LEVEL else shown,
    )


def conclusions(standings: Sequence[Standing]) -> Iterator[str]:
    """Yield who leads, whether that lead is real, and who has shown what."""
    first, findings = standings[0], {each.finding for each in standings if not each.is_baseline}
    rivals = f"but on these data it may rank as low as {first.ranks[1]} of {len(standings)}"
    yield f"The highest return is that of {first.name}, {'by more than chance' if first.ranks[1] == 1 else rivals}."
    for finding, sentence in _SENTENCES.items():
        if names := [each.name for each in standings if each.finding == finding]:
            yield sentence.format(", ".join(names))
    if findings == {UNKNOWN}:
        yield f"Telling skill from luck takes votes on at least {significance.MIN_DAYS} days."
    elif not findings & _SENTENCES.keys():
        yield "No entrant has shown that it predicts better than chance."
