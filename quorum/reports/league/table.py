"""The league's table: what following each entrant would have made, and whether it has shown skill.

Following means to put a stake on each call for its horizon, and to pay a round trip. The stake is the book's order size
divided by the number of calls that overlap, so that a model that always says BUY holds one full position.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal
from math import ceil
from typing import NamedTuple

import msgspec
import numpy as np

from quorum.agents.policy.ways_of_asking import horizon_min
from quorum.market.frame import Floats
from quorum.reports.league.calls import COST_UNITS, Rows
from quorum.reports.league.entrants import ALWAYS_BUY, Entrant, Kind
from quorum.reports.league.finding import Evidence, finding_of
from quorum.reports.league.hit_rate import hit_rate
from quorum.reports.league.skill import LEVEL, Gains, gains_of
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.bar_defaults import DAY_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.book.web_search import searches_web
from quorum.schemas.currencies import money_of
from quorum.schemas.events.accounting import VOTE_NAME
from quorum.schemas.fields import LATEST_NS
from quorum.schemas.migrations.scores import WHY_NO_MOVES
from quorum.schemas.zones import day_of

FEWEST_TO_JUDGE = 30
"""Independent calls. With fewer, a hit rate says little."""


class SideRecord(msgspec.Struct, frozen=True, kw_only=True):
    """Calls that are no evidence of skill."""

    calls: int
    right: int
    following: float
    """Profit after trading costs."""


class LeagueRow(msgspec.Struct, frozen=True, kw_only=True):
    """How one way of asking has turned out. Money is in the book's currency, except for the bill."""

    name: str
    model: str
    """The model's name in the book; `consensus` for the vote."""
    kind: Kind
    is_retired: bool
    """Whether the book no longer asks in this way."""
    prompt: str
    role: str
    horizon_days: float
    stake: float
    calls: int
    """Number of BUY and SELL answers whose horizon has ended."""
    open_calls: int
    right: int
    hit_rate: float | None
    """From 0 to 1; None without calls."""
    interval: tuple[float, float] | None
    """The 95 % interval of the hit rate, for the number of independent calls."""
    independent_calls: float
    """What the calls are worth: those that overlap in time tend to be right or wrong together."""
    is_too_few: bool
    bill_usd: Decimal
    """What all its answers have cost, including those that were no call."""
    following: float
    """Profit of following its calls, after trading costs and, if the book is in dollars, after the bill."""
    always_buy: float
    """Profit of a BUY in place of each of its answers, after trading costs."""
    holding: float
    """The same before trading costs."""
    judged_days: int
    """Number of days behind `chance`. In a backtest, these are the days after its training cut-off."""
    chance: float | None
    """How often chance does as well in a league of so many rows, at any look; None without a judged day."""
    has_skill: bool
    later: SideRecord | None
    """Its answers to the stored questions of days after its training cut-off; None if it has none."""
    remembered: SideRecord | None
    """Its answers about days that it may know from training. In a backtest, they are also among `calls`."""


class League(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Every way in which a book has asked a model, beside the vote and always-BUY."""

    currency: str
    is_live: bool
    """False for a backtest, whose answers were all given after their outcomes."""
    finding: str
    rows: list[LeagueRow]
    """The highest profit first, and retired rows last."""
    votes_on_weights: bool = False
    """Whether the answers are a portfolio's weights. A call is then one instrument's weight, times the stake."""


class Curve(NamedTuple):
    """An entrant's `following` at the end of each day since 1970 on which it changed."""

    days: list[int]
    profits: list[float]


def horizon_days(book: Book) -> int:
    """Return the horizon in whole trading days."""
    return ceil(horizon_min(book) / DAY_MIN)


def stake_of(book: Book, asked_under: Book | None = None) -> float:
    """Return what is put on each call, in the book's currency. `asked_under` has the horizon, if that was another."""
    asked = asked_under or book
    if asked.votes_on_weights:
        return float(book.cash)
    overlapping = ceil(horizon_min(asked) / max(asked.analysts.every_min, asked.features.bar_s / 60))
    return float(book.cash) * (book.risk.order_pct or 100.0) / 100 / overlapping


def cutoff_of(book: Book, voters: Iterable[str], stated: Mapping[str, int]) -> int | None:
    """Return the last day since 1970 that any of some voters may know; None if a language model's is unknown."""
    days: list[int | None] = []
    for name in filter(book.models.__contains__, voters):
        model = book.models[name]
        if searches_web(book, name):
            return None
        if name in stated or model.cutoff:
            days.append(stated.get(name, day_of(model.cutoff)))
        elif model.uses:
            days.append(cutoff_of(book, model.uses, stated))
        elif model.is_hosted or model.kind in ("local", "agent"):
            return None
    return None if None in days else max(filter(None, days), default=0)


class Follower:
    """Follows one entrant's calls with the stake and the costs of a book's present settings."""

    def __init__(self, entrant: Entrant, book: Book) -> None:
        self._entrant = entrant
        self._pays_bill = money_of(book.currency) == "USD"
        self._round_trips = np.array([_round_trip(book, name) for name in entrant.symbols])
        shortable = {each.id for each in book.instruments if each.shortable}
        self._is_shortable = np.array([name in shortable for name in entrant.symbols], bool)

        self.stake = stake_of(book, entrant.book)
        is_portfolio = (entrant.book or book).votes_on_weights
        self._equal_weight = 1 / sum(each.traded for each in book.instruments) if is_portfolio else 1.0
        if entrant.model == ALWAYS_BUY:
            self.stake *= self._equal_weight
            self._equal_weight = 1.0

    def profits(self, calls: Rows) -> Floats:
        """Return each call's profit after costs. A SELL stays out of an instrument that cannot be sold short."""
        returns = calls["side"] * calls["move"] / 100 - self._costs(calls)
        profits: Floats = self.stake * returns * self._is_traded(calls)
        return profits

    def _is_traded(self, calls: Rows) -> Rows:
        is_traded: Rows = (calls["side"] > 0) | self._is_shortable[calls["symbol"]]
        return is_traded

    def _costs(self, calls: Rows) -> Floats:
        """Return each call's trading costs, as a fraction of the stake."""
        costs: Floats = np.abs(calls["side"]) * self._round_trips[calls["symbol"]]
        return costs

    def daily_profits(self, since: int) -> Gains:
        """Return the profit after costs and the bill from `since` (ns) on, with each call split into its days."""
        calls = self._entrant.calls
        traded = calls[self._is_traded(calls) & (calls["began"] >= since)]
        gains = gains_of(replace(self._entrant, calls=traded), since, beyond_average=False)
        if not len(gains.days):
            return gains

        # An answer is paid on the first day on which a price moves after it.
        bills = self._entrant.bills[self._entrant.bills["at"] >= since]
        paid_on = gains.days[np.minimum(gains.days.searchsorted(bills["at"] // NS_PER_DAY), len(gains.days) - 1)]
        gross = self.stake * gains.values / 100
        paid = bills["cost"] / COST_UNITS * self._pays_bill
        return Gains.summed(
            np.concatenate((gains.days, traded["began"] // NS_PER_DAY, paid_on)),
            np.concatenate((gross, -self.stake * self._costs(traded), -paid)),
        )

    def holding(self, *, pays_costs: bool) -> float:
        """Return the profit of a BUY in place of each of its answers."""
        moves = self._entrant.moves
        returns = moves["move"] / 100 - pays_costs * self._round_trips[moves["symbol"]]
        return self.stake * self._equal_weight * float(returns.sum())

    def curve(self) -> Curve:
        """Return the profit so far by day. A call counts on the day of its end, and a bill on that of its answer."""
        calls = self._entrant.calls
        bills = self._entrant.bills
        daily = Gains.summed(
            (np.concatenate((calls["until"], bills["at"])) - 1) // NS_PER_DAY,
            np.concatenate((self.profits(calls), -bills["cost"] / COST_UNITS * self._pays_bill)),
        )
        return Curve(daily.days.tolist(), (np.cumsum(daily.values).round(2) + 0.0).tolist())

    def side_record(self, calls: Rows) -> SideRecord | None:
        """Return the record of some calls; None if there are none."""
        if not len(calls):
            return None
        right = int(np.count_nonzero(calls["side"] * calls["move"] > 0))
        return SideRecord(calls=len(calls), right=right, following=round(float(self.profits(calls).sum()), 2))


def _round_trip(book: Book, instrument: str) -> float:
    fees = book.venue.at(instrument)
    bps = 2 * (fees.taker_bps + book.venue.slippage_bps) + fees.spread_bps + fees.buy_tax_bps + fees.sell_tax_bps
    return bps / 10_000


def shown(entrants: Iterable[Entrant]) -> list[Entrant]:
    """Return the entrants that have a row. The vote of one model is that model."""
    voters = [x for x in entrants if x.kind != "vote" or (x.book and len(x.book.analysts.models) > 1)]
    return [x for x in voters if x.kind != "baseline"] if _lacks_moves(voters) else voters


def _lacks_moves(entrants: Sequence[Entrant]) -> bool:
    """Return whether the log has scored calls but not what buying would have made."""
    return any(len(each.calls) for each in entrants) and not any(len(each.moves) for each in entrants)


def league_of(
    entrants: Sequence[Entrant], book: Book, *, is_live: bool, cutoffs: Mapping[str, int] | None = None, tries: int = 0
) -> League:
    """Return the league of some entrants, at the stake and the costs of a book.

    `cutoffs` has last days of training since 1970, by model, in place of those in the settings. `tries` counts
    all that was tried on these days, if that is more than the entrants.
    """
    entrants = shown(entrants)
    tries = max(tries, sum(each.kind != "baseline" for each in entrants))
    rows = []
    judged = []
    for entrant in entrants:
        unknown_since = _unknown_since(entrant, entrant.book or book, cutoffs or {})
        since = 0 if is_live else unknown_since
        gains = gains_of(entrant, since)
        row = _row(entrant, book, gains, tries, unknown_since, is_live=is_live)
        rows.append(row)
        if entrant.kind != "baseline":
            judged.append((entrant, row, gains, since))

    rows = ranked(rows)
    evidence = [
        Evidence(
            entrant=entrant,
            rank=rows.index(row),
            following=row.following,
            has_skill=row.has_skill,
            gains=gains,
            raw_gains=gains_of(entrant, since, beyond_average=False),
            profits=Follower(entrant, book).daily_profits(since),
        )
        for entrant, row, gains, since in judged
    ]
    finding = WHY_NO_MOVES if _lacks_moves(entrants) else finding_of(evidence, tries, is_live=is_live)
    return League(
        currency=book.currency, is_live=is_live, finding=finding, rows=rows, votes_on_weights=book.votes_on_weights
    )


def ranked(rows: Iterable[LeagueRow]) -> list[LeagueRow]:
    """Return rows by the profit of following them, after costs and the bill. Retired ones come last."""
    return sorted(rows, key=lambda row: (row.is_retired, -row.following))


def _unknown_since(entrant: Entrant, book: Book, cutoffs: Mapping[str, int]) -> int:
    """Return the time from which an entrant cannot remember prices, in ns."""
    voters = book.analysts.models if entrant.model == VOTE_NAME else [entrant.model]
    cutoff = cutoff_of(book, voters, cutoffs)
    return LATEST_NS if cutoff is None else (cutoff + 1) * NS_PER_DAY


def _row(entrant: Entrant, book: Book, gains: Gains, tries: int, unknown_since: int, *, is_live: bool) -> LeagueRow:
    asked = entrant.book or book
    follower = Follower(entrant, book)
    hits = hit_rate(entrant.calls)
    chance = min(1.0, tries * gains.chance) if len(gains.days) and entrant.kind != "baseline" else None

    model = asked.models.get(entrant.model)
    prompt = (model.prompt or asked.analysts.prompt) if model and model.reads_prompt else None
    doubtful = entrant.later if is_live else entrant.calls
    return LeagueRow(
        name=entrant.name,
        model=entrant.model,
        kind=entrant.kind,
        is_retired=entrant.is_retired,
        prompt=prompt.name if prompt else "",
        role=model.role if model else "",
        horizon_days=horizon_min(asked) / DAY_MIN,
        stake=follower.stake,
        calls=len(entrant.calls),
        open_calls=entrant.open_calls,
        right=hits.hits if hits else 0,
        hit_rate=hits.rate if hits else None,
        interval=(hits.low, hits.high) if hits else None,
        independent_calls=hits.effective_predictions if hits else 0.0,
        is_too_few=hits is None or hits.effective_predictions < FEWEST_TO_JUDGE,
        bill_usd=Decimal(int(entrant.bills["cost"].sum())) / COST_UNITS,
        following=next(reversed(follower.curve().profits), 0.0),
        always_buy=round(follower.holding(pays_costs=True), 2),
        holding=round(follower.holding(pays_costs=False), 2),
        judged_days=len(gains.days),
        chance=chance and float(f"{chance:.3g}"),
        has_skill=chance is not None and chance <= LEVEL,
        later=follower.side_record(entrant.later[entrant.later["began"] >= unknown_since]),
        remembered=follower.side_record(doubtful[doubtful["began"] < unknown_since]),
    )
