"""Computes the voter earnings from the replays of all coalitions.

A voter's Shapley share is what it adds to the profit, averaged over all sequences in which voters could join. Shares
are linear in the profit, so each day has its own, and a bootstrap of the days gives their intervals.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from decimal import Decimal
from fractions import Fraction
from itertools import combinations
from math import comb
from typing import Literal

import numpy as np

from quorum.archive.reader.files import Place
from quorum.display.choices import one_of
from quorum.ledger.money import CENT, ZERO, quantize, subtract, total
from quorum.market.frame import Floats
from quorum.replay.difference.rerun import OnProgress
from quorum.reports.cent_rounding import in_cents
from quorum.reports.luck.significance import MIN_TRADES
from quorum.reports.measures.bootstrap import sum_interval
from quorum.reports.pages.choice import hindsight_caveats
from quorum.reports.pages.compare import Finished
from quorum.reports.pages.voter_earnings import MIN_DAYS, RULE, Coalition, EarningsRow, MarginalProfit, VoterEarnings
from quorum.research.earnings.coalitions import NOBODY, CoalitionResult, Silent, changed_orders, replay_coalitions
from quorum.schemas.book.book import Book
from quorum.schemas.currencies import DOLLARS
from quorum.schemas.errors import BookError

MAX_VOTERS = 10
ORDERS_LISTED = 2_400
"""Maximum number of changed orders that the voters' steps list together."""


def earnings_of(
    run: Finished, archive: Place | None = None, workers: int = 1, on_progress: OnProgress = lambda _done, _all: None
) -> VoterEarnings:
    """Backtest every subset of a run's voters, and return each one's share of the profit.

    Raises QuorumError without voters.
    """
    book = run.book
    voters = run.book.analysts.models
    if not voters:
        raise BookError(f"{run.folder}: no model votes in this book; `quorum explain RUN` splits its profit")
    if book.consensus.second_round:
        raise BookError(
            f"{run.folder}: a second answer depends on the other voters, so none can be taken out; replay it with"
            " --set consensus.second_round=false"
        )
    if len(voters) > MAX_VOTERS:
        raise BookError(
            f"{run.folder}: has {len(voters)} voters, and each doubles the replays; use at most {MAX_VOTERS}"
        )
    played = replay_coalitions(run, _subsets(voters), archive, workers, on_progress)
    rows = _Rows(book, played)
    models = rows.of_models()
    return VoterEarnings(
        log_sha256=run.summary.log_sha256,
        currency=book.currency,
        days=len(played[NOBODY].profit_until),
        screen=book.analysts.screen,
        unanswered=dict(Counter(model for model, _ in played[NOBODY].unanswered.elements())),
        rows=[*models, rows.of_rule()],
        total=rows.of_book(),
        coalitions=[
            Coalition(tuple(name for name in voters if name not in silent), each.profit, each.stopped_early)
            for silent, each in played.items()
        ],
        caveats=(*_few_trades(run, models), *hindsight_caveats(book)),
    )


def _few_trades(run: Finished, rows: Sequence[EarningsRow]) -> Iterator[str]:
    """Yield a warning if the run, or else a voter's share, rests on few trades. A trade takes at least two orders."""
    if (trades := int(run.summary.metrics.get("trades") or 0)) < MIN_TRADES:
        yield f"The run closed only {trades} of the {MIN_TRADES} trades that it takes to tell any share from luck."
        return
    for row in rows:
        if row.share and all(step.added + step.removed < 2 * MIN_TRADES for step in row.steps):
            yield f"{row.name} added or removed fewer than {MIN_TRADES} trades, so its share may be luck."


def step_of(
    run: Finished, name: str, silent: Collection[str], archive: Place | None, on_progress: OnProgress
) -> MarginalProfit:
    """Return how a run's orders and profit change when the voter `name` votes instead of abstaining.

    The voters in `silent` abstain in both backtests. If `name` is `RULE`, return the orders and profit with all voters
    abstaining. Raises QuorumError.
    """
    voters = run.book.analysts.models
    one_of((*voters, RULE), name, "voter")
    others = frozenset(one_of([each for each in voters if each != name], each, "other voter") for each in silent)
    wanted = [frozenset(voters)] if name == RULE else [others, others | {name}]
    return _step(replay_coalitions(run, wanted, archive, 1, on_progress), voters, name, wanted[0], None)


def _subsets(names: Sequence[str]) -> list[Silent]:
    return [frozenset(chosen) for size in range(len(names) + 1) for chosen in combinations(names, size)]


def _step(
    played: Mapping[Silent, CoalitionResult], voters: Sequence[str], name: str, silent: Silent, most: int | None
) -> MarginalProfit:
    """Compare a coalition with and without `name`. The rule is compared with not trading."""
    after = played[silent]
    before = None if name == RULE else played[silent | {name}]
    changed = changed_orders(before.orders if before else {}, after.orders)
    added = sum(each.before is None for each in changed)
    removed = sum(each.after is None for each in changed)
    listed = sorted(changed, key=lambda each: bool(each.before and each.after))[:most]
    return MarginalProfit(
        silent=tuple(each for each in voters if each in silent),
        one_in=len(voters) * comb(len(voters) - 1, len(silent)) if before else 1,
        gain=subtract(after.profit, before.profit if before else ZERO),
        added=added,
        removed=removed,
        altered=len(changed) - added - removed,
        orders=sorted(listed, key=lambda each: each.at),
    )


class _Rows:
    """Builds the rows of the voter earnings."""

    def __init__(self, book: Book, played: Mapping[Silent, CoalitionResult]) -> None:
        self._book = book
        self._played = played
        self._voters = book.analysts.models
        self._everyone = frozenset(self._voters)
        self._listed = ORDERS_LISTED // (len(self._voters) * len(played) // 2)
        self._daily = {silent: np.diff([0.0, *each.profit_until.values()]) for silent, each in played.items()}
        days = list(played[NOBODY].profit_until)
        bills = played[NOBODY].bills_usd
        models = list(dict.fromkeys(filter(None, (*self._voters, book.analysts.screen))))
        exact = [total(cost for (payee, _), cost in bills.items() if payee == model) for model in models]
        self._bills = dict(zip(models, in_cents(exact, quantize(total(exact), CENT)), strict=True))
        self._daily_bills = {model: np.zeros(len(days)) for model in models}
        for (model, day), cost in bills.items():
            self._daily_bills[model][np.searchsorted(days[:-1], day)] += float(cost)

    def of_models(self) -> list[EarningsRow]:
        played = self._played
        voters = self._voters
        screen = self._book.analysts.screen
        steps = {
            name: [_step(played, voters, name, silent, self._listed) for silent in played if name not in silent]
            for name in voters
        }
        exact = (sum((Fraction(step.gain) / step.one_in for step in steps[name]), Fraction()) for name in voters)
        shares = in_cents(exact, subtract(played[NOBODY].profit, played[self._everyone].profit))
        rows = [
            self._row(name, "voter", share, self._daily_share(name, steps[name]), steps[name])
            for name, share in zip(voters, shares, strict=True)
        ]
        if screen and screen not in voters:
            rows.append(self._row(screen, "screen", quantize(ZERO, CENT), np.zeros_like(self._daily[NOBODY]), []))
        return rows

    def of_rule(self) -> EarningsRow:
        step = _step(self._played, self._voters, RULE, self._everyone, self._listed)
        return self._row(RULE, "rule", step.gain, self._daily[self._everyone], [step] if step.added else [])

    def of_book(self) -> EarningsRow:
        return self._row("the book", "total", self._played[NOBODY].profit, self._daily[NOBODY], [])

    def _daily_share(self, name: str, steps: Sequence[MarginalProfit]) -> Floats:
        share = np.zeros_like(self._daily[NOBODY])
        for step in steps:
            silent = frozenset(step.silent)
            share += (self._daily[silent] - self._daily[silent | {name}]) / step.one_in
        return share

    def _row(
        self,
        name: str,
        kind: Literal["voter", "screen", "rule", "total"],
        share: Decimal,
        daily: Floats,
        steps: list[MarginalProfit],
    ) -> EarningsRow:
        billed = [model for model in self._bills if kind == "total" or model == name]
        bill = quantize(total(self._bills[model] for model in billed), CENT)
        in_dollars = self._book.currency in DOLLARS
        low, high = sum_interval(daily - sum(self._daily_bills[model] for model in billed if in_dollars))
        return EarningsRow(
            name=name,
            kind=kind,
            share=share,
            bill_usd=bill,
            net=subtract(share, bill) if in_dollars or not bill else None,
            interval=(round(low, 2), round(high, 2)) if len(daily) >= MIN_DAYS else None,
            steps=steps,
        )
