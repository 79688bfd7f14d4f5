"""What an arena says about the voters together: how alike they are, and what their second round was worth."""

from collections.abc import Iterator, Sequence
from itertools import combinations

import numpy as np

from quorum.display.formats import number
from quorum.reports.league.entrants import Entrant
from quorum.reports.league.skill import LEVEL, Gains, gains_of
from quorum.reports.league.table import Follower
from quorum.reports.pages.arena import Likeness, SecondRound
from quorum.research.arena.entrants import PANELS, SECOND
from quorum.research.arena.standings import Results
from quorum.schemas.book.book import Book
from quorum.schemas.currencies import money_of
from quorum.schemas.events.accounting import VOTE_NAME
from quorum.schemas.events.verdicts import NOTHING


def likenesses(results: Results, voters: Sequence[str]) -> Iterator[Likeness]:
    """Yield how often each pair of voters took the same side, and Cohen's kappa, on the questions that both answered.

    Voters without results are skipped. A vote that is a portfolio weight counts as long, short or flat by its sign.
    """
    for one, other in combinations([name for name in voters if name in results], 2):
        samples = [(x.votes.stakes, y.votes.stakes) for x, y in zip(results[one], results[other], strict=True)]
        sides = np.sign([(x[key], y[key]) for x, y in samples for key in x if key in y])
        if len(sides):
            same = float(np.mean(sides[:, 0] == sides[:, 1]))
            chance = float(sum(np.mean(sides == side, axis=0).prod() for side in (-1, 0, 1)))
            kappa = round((same - chance) / (1 - chance), 4) if chance < 1 else None
            yield Likeness((one, other), len(sides), round(100 * same, 4), round(100 * chance, 4), kappa)


def second_round_of(book: Book, results: Results, entrants: Sequence[Entrant]) -> SecondRound:
    """Compare following the vote with and without a second round of debate, net of that round's cost."""
    pairs = list(zip(results[VOTE_NAME], results[SECOND], strict=True))
    stakes = [(x.votes.stakes, y.votes.stakes) for x, y in pairs]
    changed = sum(x.get(key, 0) != y.get(key, 0) for x, y in stakes for key in x | y) / len(pairs)
    cost = round(sum((y.votes.cost_usd - x.votes.cost_usd for x, y in pairs), NOTHING) / len(pairs), 6)

    once, twice = (each for each in entrants if each.name in PANELS)
    follower = Follower(once, book)
    gain = float(follower.profits(twice.calls).sum() - follower.profits(once.calls).sum())

    # Trading costs and the bill are spread evenly over the days.
    days, lead = gains_of(twice, beyond_average=False).minus(gains_of(once, beyond_average=False))
    lead = lead * follower.stake / 100
    net = lead + (gain - float(cost) - lead.sum()) / max(len(days), 1)
    has_paid = gain > float(cost)
    chance = min(1.0, 2 * Gains(days, net if has_paid else -net).chance)
    if not changed:
        has_earned = False
        conclusion = "It did not earn its cost."
    elif cost and money_of(book.currency) != "USD":
        has_earned = None
        conclusion = "These are two currencies, so compare them yourself."
    else:
        has_earned = has_paid if chance <= LEVEL else None
        doubt = "but that could be luck" if has_earned is None else "by more than chance"
        conclusion = f"It earned {'more' if has_paid else 'less'} than it cost, {doubt}."
    sentence = (
        f"The second round changed {number(changed, 1).removesuffix('.0')} of the votes, and the profit by"
        f" {gain:+z,.2f} {book.currency}, for ${cost:,.4f} in model calls. {conclusion}"
    )
    return SecondRound(changed, round(gain, 2), cost, has_earned, sentence)
