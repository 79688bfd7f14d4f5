"""An experiment from start to end.

1. Rank the candidates on the whole period. The winner is what one would trade next; its figures flatter it.
2. For each split, rank again from scratch on its training windows alone.
3. Trade each split's winner on its test windows. Chained into paths, these say what such choosing is worth.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import product
from typing import NamedTuple

from msgspec.structs import replace

from quorum.archive.reader.archive import NoMarketDataError
from quorum.display.formats import moment
from quorum.market.frame import Floats
from quorum.replay.cassette.find_questions import ArchiveSpan, estimate
from quorum.reports.measures.sweep_outcomes import SweepOutcome, refuse_if_none_is_left
from quorum.reports.measures.swings import GROWTH, swing_rows
from quorum.research.experiments.folds import Folds, Holdout
from quorum.research.experiments.model_answers import asks, questions, span_of
from quorum.research.experiments.plan import Configuration, ExperimentPlan, Window, drawn
from quorum.research.experiments.runner import PROVED_BEST, Runner
from quorum.research.experiments.scoring import CombinedScore, ranked, score, winner
from quorum.research.experiments.shared_data import archive_settings
from quorum.research.experiments.worker import failure
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError

MAX_ROWS = 200_000
"""All outcomes are in memory, about 40 kB for a year."""


OnScreened = Callable[[list[SweepOutcome]], None]
"""Receives the rows of a sweep, the best first, once all are screened and before some are proved."""


class Findings(NamedTuple):
    """The results of an experiment: its ranked configurations, and their tests out of sample."""

    ranking: list[CombinedScore]
    training: list[list[CombinedScore]]
    """The ranking of each split."""
    tested: dict[Holdout, list[SweepOutcome]]
    """One outcome for each seed and sample."""
    folds: Folds = Folds([], [])
    candidates: Sequence[Configuration] = ()
    """Those of the ranking, in the order in which they are listed or were tried."""
    is_interrupted: bool = False
    """If so, some candidates are missing, or the best are not proved, or nothing is tested."""


def count_rows(plan: ExperimentPlan, folds: Folds) -> int:
    """Return the largest number of backtests that an experiment may need. Raises BookError if they are too many."""
    matrix = plan.matrix
    candidates = plan.count_candidates()
    windows = len(plan.periods) + sum(map(len, folds.training))
    rows = (candidates * windows + sum(map(len, folds.paths))) * matrix.seeds * matrix.samples
    if rows > MAX_ROWS:
        raise BookError(f"{plan.name}: {rows:,} rows exceed the limit of {MAX_ROWS:,}; use fewer values, or a search")
    return rows


def run_experiment(runner: Runner, folds: Folds, on_screened: OnScreened | None = None) -> Findings:
    """Run all of an experiment's backtests. Raises RefusedRunError if refusals leave no row with figures."""
    plan = runner.plan
    candidates, (ranking, *training) = _rank_and_prove(runner, [plan.periods, *folds.training], on_screened)
    refuse_if_none_is_left([row_of(runner, one) for one in ranking])
    holdouts = [holdout for path in folds.paths for holdout in path]
    rows = {h: plan.rows(best.candidate, [h.window]) for h in holdouts if (best := winner(training[h.split]))}
    runner.run([row for each in rows.values() for row in each])
    markets = {book: _market(runner, ranking, book) for book in plan.books}
    tested = {}
    for holdout in holdouts:
        idle = [_unchosen(holdout, training[holdout.split])] * plan.matrix.seeds * plan.matrix.samples
        outcomes = [runner.outcomes[row] for row in rows[holdout]] if holdout in rows else idle
        market = markets[training[holdout.split][0].candidate.book]
        tested[holdout] = [_against(market, one, holdout.window) for one in outcomes]
    return Findings(ranking, training, tested, folds, candidates)


def findings_so_far(runner: Runner) -> Findings:
    """Rank the configurations of an interrupted experiment that have all their backtests over the whole period."""
    plan = runner.plan
    begun = dict.fromkeys((*plan.candidates(), *(row.candidate for row in runner.outcomes)))
    done = [
        candidate for candidate in begun if all(row in runner.outcomes for row in plan.rows(candidate, plan.periods))
    ]
    ranking = ranked((_score(runner, candidate, plan.periods) for candidate in done), plan.goal)
    return Findings(ranking, [], {}, candidates=done, is_interrupted=True)


def row_of(runner: Runner, scored: CombinedScore) -> SweepOutcome:
    """Return a configuration's row in the table of results, which sums up its backtests over the whole period."""
    plan = runner.plan
    runs = [runner.outcomes[row] for row in plan.rows(scored.candidate, plan.periods)]
    first = next((run for run in runs if run.failure), runs[0])
    row = replace(first, setting=scored.candidate.setting, metrics=scored.metrics, excluded=scored.excluded)
    if len(runs) == 1 or row.failure:
        return row

    cash = float(plan.book(scored.candidate).cash)
    return replace(
        row,
        orders=round(scored.metrics["orders"] or 0),
        fills=round(scored.metrics["fills"] or 0),
        breakers=sum(run.breakers for run in runner.as_written(scored.candidate)),
        fees=scored.metrics["fees_paid"] or 0.0,
        end_equity=cash * (1 + (scored.metrics["total_return_pct"] or 0.0) / 100),
        pessimistic_return_pct=None,
        stopped=next((run.stopped for run in runs if run.stopped), None),
        is_proved=scored.is_proved,
    )


def _rank_and_prove(
    runner: Runner, selections: Sequence[Sequence[Window]], on_screened: OnScreened | None
) -> tuple[list[Configuration], list[list[CombinedScore]]]:
    """Return the candidates of the first set of windows, and the ranking on each set.

    The first ranking's best few are proved, and the others' best one.
    """
    plan = runner.plan
    tried = _try_candidates(runner, selections)
    while True:
        rankings = [
            ranked((_score(runner, each, windows) for each in dict.fromkeys(candidates)), plan.goal)
            for windows, candidates in zip(selections, tried, strict=True)
        ]
        if on_screened and not all(one.is_proved for one in rankings[0]):
            on_screened([row_of(runner, one) for one in rankings[0]])
        on_screened = None

        best = [(one, selections[0]) for one in rankings[0][:PROVED_BEST]]
        best += [(ranking[0], windows) for ranking, windows in zip(rankings, selections, strict=True)]
        if not runner.prove(row for one, windows in best for row in plan.rows(one.candidate, windows)):
            return [*dict.fromkeys(tried[0])], rankings
        if runner.has_disagreed:  # a search was misled too
            tried = _try_candidates(runner, selections)


def _market(runner: Runner, ranking: Sequence[CombinedScore], book: str) -> dict[int, list[Floats]]:
    """Return the swings of buying a book's instruments once, and holding them over the whole periods, by day.

    A window's own buy and hold would pay a fee, and miss the move before its first close, at every window.
    """
    whole = runner.as_written(next(one.candidate for one in ranking if one.candidate.book == book))
    swings: dict[int, list[Floats]] = {}
    for one in whole:
        for at, swing in zip(one.utc_days or one.days, swing_rows(one.market_swings, one.market), strict=True):
            swings.setdefault(at, []).append(swing)
    return swings


def _against(market: dict[int, list[Floats]], test: SweepOutcome, window: Window) -> SweepOutcome:
    """Return the outcome of a test window, with the returns of the window's days as its market.

    A day that the window's own run did not count, such as a lone Saturday, is added to the counted day before it.
    """
    if not market and not test.failure:
        return failure("all runs of its book over the whole period failed")
    growth = [1.0] * len(test.days)
    swings: list[float] = []
    first, last = window.days
    for at in range(first, last + 1) if test.days else ():
        for swing in market.get(at, ()):
            growth[max(bisect_right(test.utc_days or test.days, at) - 1, 0)] *= swing.item(GROWTH)
            swings += swing.tolist()
    return replace(test, market=tuple(each - 1 for each in growth), market_swings=tuple(swings))


def _try_candidates(runner: Runner, selections: Sequence[Sequence[Window]]) -> list[list[Configuration]]:
    """Run candidates on each set of windows, and return them. Searches advance together, to keep all workers busy."""
    plan = runner.plan
    listed = runner.plan.candidates()
    if plan.matrix.search is None:
        rows = [row for windows in selections for candidate in listed for row in plan.rows(candidate, windows)]
        runner.run(rows, may_screen=True)
        return [listed] * len(selections)
    from quorum.research.experiments.search import OptunaSearch  # noqa: PLC0415 - Optuna is an extra

    studies = [(n, OptunaSearch(plan.matrix.search, base)) for n in range(len(selections)) for base in listed]
    tried: list[list[Configuration]] = [[] for _ in selections]
    while batches := [(n, study, batch) for n, study in studies if (batch := study.ask())]:
        allowed = {one for *_, batch in batches for one in batch if not plan.goal.rules_out(one.setting)}
        proposed = [(one, selections[n]) for n, _, batch in batches for one in batch if one in allowed]
        runner.run([row for one, windows in proposed for row in plan.rows(one, windows)], may_screen=True)
        for n, study, batch in batches:
            study.tell(_score(runner, one, selections[n]).merit if one in allowed else None for one in batch)
            tried[n] += filter(allowed.__contains__, batch)
    if not all(tried):
        raise BookError("no trial has met the constraint; loosen it, or search with more trials", code="all_ruled_out")
    return tried


def _score(runner: Runner, candidate: Configuration, windows: Sequence[Window]) -> CombinedScore:
    plan = runner.plan
    repeats = [[runner.outcomes[row] for row in repeat] for repeat in plan.repeats(candidate, windows)]

    # A short window may hide what the whole period shows, such as look-ahead. Such a candidate wins no split either.
    whole = filter(None, map(runner.outcomes.get, plan.rows(candidate, plan.periods)))
    if refused := [outcome for outcome in whole if outcome.refusal]:
        repeats = [refused]
    is_proved = all(outcome.is_proved for repeat in repeats for outcome in repeat)
    return score(candidate, repeats, plan)._replace(is_proved=is_proved)


def _unchosen(holdout: Holdout, ranking: Sequence[CombinedScore]) -> SweepOutcome:
    """Return the outcome of a split without a winner, which stays in cash."""
    if not ranking[0].metrics:
        return failure("all candidates failed or were refused in training")
    return SweepOutcome(setting={}, days=holdout.days, returns=(0.0,) * len(holdout.days))


class Preview(NamedTuple):
    """The books of an experiment's configurations, and the number of invalid ones, before any backtest runs."""

    books: dict[Configuration, Book]
    invalid: Counter[str]
    """Numbers of candidates without a valid book, by reason."""

    @property
    def asking(self) -> dict[Configuration, Book]:
        """The configurations, with their books, that must ask external models before their backtests."""
        return {candidate: book for candidate, book in self.books.items() if asks(book)}


def preview_of(plan: ExperimentPlan) -> Preview:
    """Build the book of each configuration of an experiment, and count the invalid ones.

    Raises BookError if none is valid.
    """
    preview = Preview({}, Counter())
    for candidate in dict.fromkeys(_likely_candidates(plan)):
        try:
            preview.books[candidate] = plan.book(candidate)
        except BookError as error:
            preview.invalid[str(error)] += 1
    if preview.invalid and not preview.books:
        raise BookError(next(iter(preview.invalid)))
    return preview


def _likely_candidates(plan: ExperimentPlan) -> Iterator[Configuration]:
    """Yield the candidates. A search without scores has its true first batch, and draws the rest at random."""
    if plan.matrix.search is None:
        yield from plan.candidates()
        return
    from quorum.research.experiments.search import OptunaSearch  # noqa: PLC0415 - Optuna is an extra

    for base in plan.candidates():
        study = OptunaSearch(plan.matrix.search, base)
        while batch := study.ask():
            yield from (candidate for candidate in batch if not plan.goal.rules_out(candidate.setting))


def check_periods(plan: ExperimentPlan, preview: Preview) -> None:
    """Raise ArchiveError if one of an experiment's books has no market data in one of its periods."""
    readers = {
        (archive_settings(book), plan.sources(candidate, period)): (candidate.book, book)
        for (candidate, book), period in product(preview.books.items(), plan.periods)
    }
    for (_, sources), (name, book) in readers.items():
        with suppress(NoMarketDataError):
            if any(map(len, sources.opened(book).frames())):
                continue
        start = moment(sources.start_ns) if sources.start_ns else "start"
        end = moment(sources.end_ns) if sources.end_ns else "end"
        lack = f"has no market data for {name or book.name} from {start} to {end}"
        raise NoMarketDataError(f"{sources.archive}: {lack}; change the period, or import the data")


def asking_backtests(plan: ExperimentPlan, preview: Preview, folds: Folds) -> list[tuple[Book, ArchiveSpan]]:
    """Return a backtest for each set of questions that an experiment may ask, if every configuration is tested."""
    windows = [*plan.periods, *(window for split in folds.training for window in split)]
    windows += [holdout.window for path in folds.paths for holdout in path]
    distinct = {}
    for candidate, listed in preview.asking.items() if plan.cassette else ():
        for row in plan.rows(candidate, windows):
            book = drawn(listed, row.seed, row.sample)
            span = span_of(plan.sources(candidate, row.window), row.window.warm_from)
            distinct[questions(book, span)] = book, span
    return list(distinct.values())


def price_sentence(plan: ExperimentPlan, preview: Preview, folds: Folds) -> str:
    """Return a sentence on the likely and the worst-case cost of an experiment's model calls that are not cached."""
    if plan.cassette is None:
        return "no model is asked without --cassette" if preview.asking else "no candidate asks a paid model"
    backtests = asking_backtests(plan, preview, folds)
    found = [cost for book, span in backtests for cost in estimate(book, span, plan.cassette, lambda _: None)]
    if not found:
        return "no candidate asks a paid model"
    likely = sum(each.likely_usd for each in found)
    worst = sum(each.worst_retried_usd for each in found)
    questions = sum(each.questions for each in found)
    text = f"{questions:,} unanswered questions will likely cost ${likely:,.2f}, at worst ${worst:,.2f}"
    if any(
        x.analysts.screen or x.questions_depend_on_trades or x.questions_follow_rule for x in preview.asking.values()
    ):
        text += ", not counting those that depend on a screen or earlier trades"
    if plan.matrix.search:
        text += " (for trials drawn at random; the search may prefer costlier ones)"
    return text
