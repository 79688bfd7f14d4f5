"""Turns the backtests of an arena into standings, and says what they show."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import compress

import numpy as np
from msgspec.structs import replace

from quorum.reports.luck.significance import LEVEL, judge
from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.reports.measures.trading_days import returns_per_year
from quorum.reports.pages.arena import LeaderboardRow
from quorum.research.arena import significance
from quorum.research.arena.entrants import COIN, HOLD
from quorum.schemas.events.verdicts import NOTHING

Results = Mapping[str, Sequence[SweepOutcome]]
"""The outcome of each sample, by entrant."""
SKILL = "skill"
PREDICTS = "predicts"
MEMORY = "memory"
CHANCE = "could be luck"
UNKNOWN = "too few days"
UNDATED = "could be memory"
_SENTENCES = {
    SKILL: "Votes and profit are more than luck for {}; confirm that on new data.",
    PREDICTS: "The votes of {} predict prices, but no profit beyond luck is shown.",
    MEMORY: "The memory test finds that this period is known to {}.",
    UNDATED: "The votes of {} fit the prices, but a model may have read what happened; see the notes.",
}


def median_sample(samples: Sequence[SweepOutcome]) -> SweepOutcome:
    """Return the repeated run with the median return (the lower of two).

    Averaging the runs would understate volatility.
    """
    return sorted(samples, key=lambda each: each.end_equity)[(len(samples) - 1) // 2]


def standings_of(
    results: Results, trials: int, periods_per_year: int, cutoffs: Mapping[str, int | None]
) -> list[LeaderboardRow]:
    """Compute the leaderboard row of each of an arena's entrants from its backtests, the highest return first.

    `trials` is the number of tries for which the tests of skill are corrected. `cutoffs` has the last day since 1970
    that each entrant may know from training; None if that is unknown.
    """
    returns = [np.array([each.returns for each in samples]) for samples in results.values()]
    standings = []
    for (name, samples), own, ranks in zip(results.items(), returns, significance.rank_ranges(returns), strict=True):
        votes = significance.columns([each.votes.days for each in samples])
        standing = LeaderboardRow(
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
        if name != HOLD:
            standing = _judged(
                standing, [_after(each, cutoffs[name] or 0) for each in samples], trials, periods_per_year
            )
            if cutoffs[name] is None and standing.finding in (SKILL, PREDICTS):
                standing = replace(standing, finding=UNDATED, luck="")
        standings.append(standing)
    return sorted(standings, key=lambda each: -each.return_pct.value)


def _after(run: SweepOutcome, day: int) -> SweepOutcome:
    """Return what the tests read of a run, without the days up to this one."""
    votes = run.votes
    is_later = [each > day for each in run.days]
    daily = {name: tuple(compress(getattr(run, name), is_later)) for name in ("days", "returns", "market", "cash")}
    return replace(
        run,
        **daily,
        end_equity=float(np.prod(np.add(1, daily["returns"]))),
        trades=sum(each > day for each in votes.closed_on),
        votes=replace(votes, days=tuple(compress(votes.days, (each > day for each in votes.dates)))),
    )


def _judged(
    standing: LeaderboardRow, samples: Sequence[SweepOutcome], trials: int, periods_per_year: int
) -> LeaderboardRow:
    """Add the tests. Profit alone is no skill, because the book's rule may have made it."""
    run = median_sample(samples)
    votes = [each.votes for each in samples]
    standing = replace(
        standing,
        failure_pct=round(100 * sum(each.failed_share for each in votes) / len(votes), 4),
        cost_usd=round(sum((each.cost_usd for each in votes), NOTHING) / len(votes), 6),
        judged_days=len(run.days),
    )
    if not (run.days and run.votes.days):
        return replace(standing, finding=UNKNOWN)
    yearly = returns_per_year(run.days, periods_per_year)
    own, market, cash = np.array((run.returns, run.market, run.cash_returns))
    luck = judge(own[:, None], 0, trials, yearly, market, cash=cash[:, None], trades=run.trades)
    chance = significance.votes_p_value(significance.columns([each.days for each in votes]), trials)

    if chance is None:
        finding = UNKNOWN
    elif chance > LEVEL:
        finding = CHANCE
    else:
        finding = SKILL if luck.finding == "skill" else PREDICTS
    return replace(
        standing,
        votes_p_value=chance,
        profit_p_value=luck.figures.chance if luck.figures else None,
        luck=luck.sentence,
        finding=finding,
    )


def conclusions(standings: Sequence[LeaderboardRow], may_remember: Collection[str]) -> Iterator[str]:
    """Yield an arena's conclusions as sentences: which entrant leads, whether significantly, and what
    each has shown.
    """
    first = standings[0]
    findings = {each.finding for each in standings if not each.is_baseline}
    rivals = f"but on these data it may rank as low as {first.ranks[1]} of {len(standings)}"
    lead = "but it may remember some of these days" if first.name in may_remember else "by more than chance"
    yield f"The highest return is that of {first.name}, {lead if first.ranks[1] == 1 else rivals}."
    for finding, sentence in _SENTENCES.items():
        if names := [each.name for each in standings if each.finding == finding]:
            yield sentence.format(", ".join(names))
    if findings == {UNKNOWN}:
        after = " after a model's cut-off" if may_remember else ""
        yield f"Telling skill from luck takes votes on at least {significance.MIN_DAYS} days{after}."
    elif not findings & _SENTENCES.keys():
        yield "No entrant has shown that it predicts better than chance."
