"""Divides the profit of following a live book's vote among its voters. No replay could change such a book's fills.

Each call's profit goes in equal parts to the voters that agreed with it. Where a signal needs a majority, that is their
Shapley value, as in a backtest.
"""

from collections import Counter, defaultdict
from decimal import Decimal

import msgspec

from quorum.reports.league.calls import COST_UNITS, Calls, key_of
from quorum.reports.league.entrants import entrants_of
from quorum.reports.league.table import Follower
from quorum.runs.rundir import RunDir
from quorum.schemas.currencies import money_of
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import ConsensusReached

NOTE = (
    "The profit of following each of the vote's calls, as in the league, is divided among the voters that agreed with"
    " it. Last to join: the profit of the calls that needed its vote. In a rising market, a voter that often says BUY"
    " has a large share without any skill, so choose between voters by the league: `quorum arena BOOK.yaml`."
)


class VoterShare(msgspec.Struct, frozen=True, kw_only=True):
    """One voter's part of the vote's profit, in the book's currency."""

    name: str
    share: float
    bill_usd: Decimal
    net: float | None
    """None if the book is not kept in dollars."""
    last_to_join: float


class VoterShares(msgspec.Struct, frozen=True, kw_only=True):
    """What each voter has contributed to the vote's rows in the league."""

    currency: str
    rows: list[VoterShare]


def shares_of(run: RunDir) -> VoterShares:
    """Return the voters' shares in a run. Raises QuorumError."""
    book = run.book()
    if not book.analysts.models or book.votes_on_weights:
        raise BookError(f"{run.root}: a live book has voters' shares only if its models vote BUY or SELL")
    calls = Calls.read(run)
    agreeing = {
        key_of(each.id, each.instrument): [vote.model for vote in each.votes if vote.action == each.action]
        for each in run.events("signals", ConsensusReached)
    }

    shares = defaultdict[str, float](float, dict.fromkeys(book.analysts.models, 0.0))
    needed = defaultdict[str, float](float)
    costs = Counter[str]()
    for vote in (each for each in entrants_of(calls) if each.kind == "vote"):
        agree = (vote.book or book).consensus.agree
        profits = Follower(vote, book).profits(vote.calls)
        for id_, profit in zip(vote.calls["id"].tolist(), profits.tolist(), strict=True):
            voters = agreeing.get(id_, ())
            for name in voters:
                shares[name] += profit / len(voters)
                needed[name] += profit if len(voters) <= agree else 0.0
        for name, number in calls.models.items():
            costs[name] += int(vote.bills["cost"][vote.bills["model"] == number].sum())

    pays_bill = money_of(book.currency) == "USD"
    rows = [
        VoterShare(
            name=name,
            share=round(shares[name], 2),
            bill_usd=Decimal(costs[name]) / COST_UNITS,
            net=round(shares[name] - costs[name] / COST_UNITS, 2) if pays_bill else None,
            last_to_join=round(needed[name], 2),
        )
        for name in dict.fromkeys([*shares, *+costs])
    ]
    return VoterShares(currency=book.currency, rows=rows)
