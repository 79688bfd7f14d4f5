"""An arena from start to end: price it, ask the models, replay every entrant, and write the leaderboard."""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing
from decimal import Decimal
from itertools import cycle, product
from pathlib import Path
from typing import Any

from msgspec.structs import asdict, replace

from quorum.archive.reader.files import Place
from quorum.display.formats import day
from quorum.replay.cassette.find_questions import ArchiveSpan, Estimate, asked_outside, estimate, estimate_of
from quorum.replay.cassette.gateway import load_asked
from quorum.replay.process_pool import Pool
from quorum.reports.league.table import cutoff_of, league_of
from quorum.reports.measures.sweep_goal import Goal
from quorum.reports.measures.sweep_outcomes import SweepOutcome, of_ranking, refuse_if_none_is_left
from quorum.reports.pages.arena import Leaderboard
from quorum.reports.pages.figures import LineKind
from quorum.reports.pages.league_sheet import ArenaLeague, league_sheet_of
from quorum.research.arena.entrants import COIN, HOLD, PANELS, SECOND, Field
from quorum.research.arena.panel import likenesses, second_round_of
from quorum.research.arena.standings import Results, league_calls, league_entrants, median_sample, standings_of
from quorum.research.experiments.experiment import Preview, check_periods
from quorum.research.experiments.model_answers import Asker, left_to_ask, span_of
from quorum.research.experiments.outputs import line_of
from quorum.research.experiments.plan import drawn
from quorum.research.experiments.result_store import ResultStore
from quorum.research.experiments.runner import Runner, progress
from quorum.research.experiments.swept_record import swept_record
from quorum.research.recall.measure import MAX_INVALID_SHARE, Conclusion, conclude, measure, votes_of
from quorum.research.recall.question_variants import MIN_CASES, Design, RecallPlan, plan_of, read_history
from quorum.runs.study import check_study_folder, ending_of
from quorum.runs.swept_books import SweptBooks
from quorum.runs.trial_log import count_trials, record_trials
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.book.web_search import searches_web
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.accounting import VOTE_NAME

DAYS_PER_QUESTION = 0.3
"""Number of closed-book days in a memory test, for each of its questions."""
LINE_KINDS: tuple[LineKind, ...] = ("line", "dashed", "dotted")
LINES = list(product(LINE_KINDS, (f"c{n}" for n in range(8))))


class Contest:
    """Plans and runs an arena: each competing model's backtests, and tests of whether it memorized the period."""

    def __init__(self, field: Field, cutoffs: Mapping[str, int], questions: int) -> None:
        """Plan everything, and ask no model. Raises QuorumError.

        `cutoffs` has the end of training of each model whose memory is tested, in ns. That test takes its `questions`
        from the whole archive, so that the backtests can be short. These dates replace those in the book.
        """
        plan = field.plan
        books = {candidate: plan.book(candidate) for candidate in plan.candidates()}
        check_periods(plan, Preview(books, Counter()))
        self.field = field
        self._books = {candidate.models: each for candidate, each in books.items()}
        self._rows = {candidate.models: plan.rows(candidate, plan.periods) for candidate in books}
        self._span = span_of(plan.sources(plan.candidates()[0], plan.periods[0]), 0)
        self.memory_tests = _memory_tests(field.book, self._span.archive, cutoffs, questions) if cutoffs else []
        self.untested = [name for name in cutoffs if all(test.model != name for test in self.memory_tests)]
        """Models with too few questions before their cut-off."""
        self._cutoffs = {name: at // NS_PER_DAY for name, at in cutoffs.items()}
        self.failed: list[str] = []
        """After the contest: who lacks answers or a result. An entrant that was refused has its result."""
        self.missing: dict[str, str] = {}
        """Why answers are missing, by entrant or memory test."""
        self._answered: set[str] = set()
        """Entrants and tests for which the estimate found nothing to ask. They need no key."""
        self._memory: list[Conclusion] = []

    @property
    def _reuses(self) -> bool:
        """Whether the voters get the same first questions together as alone."""
        panel = self.field.book
        is_alike = all(self._books[name].slots == panel.slots for name in asked_outside(panel))
        return is_alike and not (panel.questions_depend_on_trades or panel.questions_follow_rule)

    def _asking(self) -> Iterator[tuple[str, Book]]:
        """Yield each entrant's name with the book of each sample, unless others' answers suffice for it."""
        for name, book in self._books.items():
            if book.asks_outside and not (name == VOTE_NAME and self._reuses):
                yield from ((name, drawn(book, 0, row.sample)) for row in self._rows[name])

    def estimate(self, cassette: Path) -> list[Estimate]:
        """Estimate the cost of the model calls that are not cached yet, for each entrant and memorization test."""
        found: dict[str, list[Estimate]] = {}
        for name, book in self._asking():
            first_rounds = not (name == SECOND and self._reuses)
            found.setdefault(name, []).extend(
                estimate(book, self._span, cassette, lambda _: None, first_rounds=first_rounds)
            )
        for test in self.memory_tests:
            book = self._books[test.model]
            recorded = load_asked(cassette).recorded
            left = left_to_ask(book, test.requests(), recorded)
            found[f"memory of {test.model}"] = [estimate_of(book, test.model, left, recorded)]
        self._answered = {name for name, each in found.items() if not any(one.questions for one in each)}
        return [_total(name, each) for name, each in found.items()]

    def _ask(self, asker: Asker, entrants: Collection[str]) -> None:
        for name, book in self._asking():
            if name in entrants and name not in self._answered and (why := asker.ask(book, self._span)):
                self.missing.setdefault(name, why)

    def _replayed(self, runner: Runner, entrants: Collection[str]) -> Results:
        runner.run([row for name in entrants for row in self._rows[name] if row not in runner.outcomes])
        return {name: [runner.outcomes[row] for row in self._rows[name]] for name in entrants}

    def run(self, folder: Path, cassette: Path, cap: Decimal | None, open_pool: Callable[[], Pool]) -> Leaderboard:
        """Run or resume the contest in a folder, for at most `cap` USD in all. Raises QuorumError."""
        check_study_folder(folder, "arena")
        plan = self.field.plan
        with closing(ResultStore(folder)) as store:
            asker = Asker(store, cassette, cap, is_agreed=True)
            self.ask(asker)
            with closing(open_pool()) as pool:
                with progress(len(plan.candidates()) * plan.matrix.samples) as advance:
                    runner = Runner(plan, store, pool, asker, advance, scores_votes=True)
                    self.replay_voters(runner)
                return self.finish(runner, asker, folder)

    def ask(self, asker: Asker) -> None:
        """Ask each competing model its questions and cache the answers, then evaluate the memorization tests.

        A model that fails does not stop the others.
        """
        self._ask(asker, self._rows.keys() - set(PANELS))
        for test in self.memory_tests:
            name = f"memory of {test.model}"
            book = self._books[test.model]
            if name not in self._answered and (why := asker.ask_these(book, list(test.requests()))):
                self.missing[name] = why
            else:
                self._memory.append(conclude(measure(test, votes_of(book, test, load_asked(asker.cassette).recorded))))

    def replay_voters(self, runner: Runner) -> Results:
        """Backtest each entrant except the combined vote, unless that has been done, and return the results."""
        return self._replayed(runner, [name for name in self._rows if name not in PANELS])

    def finish(self, runner: Runner, asker: Asker, folder: Path) -> Leaderboard:
        """Backtest the combined vote, and write the leaderboard.

        Raises QuorumError if even the random baseline failed, or if every entrant is refused.
        """
        if not any(name in self.field.book.asked for name, _ in self._excluded(self.replay_voters(runner))):
            self._ask(asker, PANELS)  # without one of its voters, it would be paid for and not ranked
        plan = self.field.plan
        results = self._replayed(runner, self._rows)
        refuse_if_none_is_left([each for samples in results.values() for each in samples])
        coins = results[COIN]
        excluded = dict(self._excluded(results))
        if any(each.error for each in coins) or excluded.keys() == results.keys():
            raise QuorumError(excluded[COIN])
        period = next(samples[0] for name, samples in results.items() if name not in excluded)
        if not (coins[0].votes.samples[COIN].moves and period.days):
            raise QuorumError("the period is too short to score a vote; choose a longer one")
        refused = {name for name, samples in results.items() if any(each.refusal for each in samples)}
        tried = [samples[0].trial for name, samples in results.items() if name != COIN and name not in excluded]
        record_trials(tried)
        trials = max(count_trials(tried), len(results) - 1)  # nobody would choose the coin
        results = {name: samples for name, samples in results.items() if name not in excluded}
        caveats = [f"{name} is not ranked: {why}." for name, why in excluded.items()] + list(self._caveats(results))

        book = self.field.book
        entered = league_entrants(results | {COIN: coins}, self._books)  # its calls count even if its trades do not
        league = league_of(entered, book, is_live=False, cutoffs=self._cutoffs, tries=trials)
        conclusion = league.finding
        if remembering := self._remembering(period.days[0] * NS_PER_DAY):
            conclusion += f" The memory test finds that this period is known to {', '.join(remembering)}."

        in_league = results | {COIN: coins}
        by_rank = {row.name: in_league[row.name] for row in league.rows if row.name in in_league}
        sheet = league_sheet_of(replace(league, finding=conclusion), entered, book)

        results[HOLD] = [period.held]
        has_both = results.keys() >= set(PANELS)
        board = Leaderboard(
            name=plan.name,
            start=day(period.days[0] * NS_PER_DAY),
            end=day(period.days[-1] * NS_PER_DAY),
            days=len(period.days),
            samples=plan.matrix.samples,
            trials=trials,
            conclusion=conclusion,
            caveats=caveats,
            spent_usd=asker.spent(),
            league=league,
            standings=standings_of(results, league),
            excluded=excluded,
            memory=self._memory,
            likeness=list(likenesses(results, book.asked)),
            second_round=second_round_of(book, results, entered) if has_both else None,
        )
        styles = dict(zip(results, cycle(LINES), strict=False))
        if COIN in styles:
            styles[COIN] = ("dotted", "hold")
        styles[HOLD] = ("line", "hold")
        curves = [line_of(name, hue, kind, [median_sample(results[name])]) for name, (kind, hue) in styles.items()]
        self.failed = [*(self.missing | {name: why for name, why in excluded.items() if name not in refused})]
        entrants = {*self._rows, *self.failed} - {COIN}
        drawn_league = ArenaLeague(sheet=replace(sheet, notes=board.notes()), calls=league_calls(by_rank, entered))
        ending = ending_of([name in self.failed for name in entrants])
        board.write(folder, curves, drawn_league, self._backtests(runner, asker, by_rank), ending)
        runner.finish()
        return board

    def _backtests(self, runner: Runner, asker: Asker, entrants: Collection[str]) -> SweptBooks:
        """Return what repeats each sample of some entrants as a full run."""
        rows = [row for name in entrants for row in self._rows[name]]
        cassette = asker.cassette if asked_outside(self.field.book) else None
        sources = replace(runner.job(rows[0]).sources, cassette=cassette)
        return swept_record([(runner.books[row], sources, runner.outcomes[row].swept_row) for row in rows])

    def _excluded(self, results: Results) -> Iterator[tuple[str, str]]:
        """Yield the entrants whose result is not their voters', and why. Silence would win in a falling market."""
        shares = {name: max(each.votes.failed_share for each in samples) for name, samples in results.items()}
        failing = [name for name, share in shares.items() if share > MAX_INVALID_SHARE]
        for name, samples in results.items():
            if failure := max(each.failure for each in samples):
                yield name, failure
            elif name in PANELS and (lacking := [each for each in failing if each in self.field.book.asked]):
                yield name, f"it lacks the votes of {', '.join(lacking)}"
            elif name in failing:
                yield name, f"{100 * shares[name]:.0f} % of a sample's answers are missing, invalid or late"

    def _remembering(self, start_ns: int) -> list[str]:
        """Return the models that remember a part of the period, and see it without a mask."""
        trained_on = {test.model for test in self.memory_tests if start_ns < test.cutoff_ns}
        models = trained_on & {each.finding.model for each in self._memory if each.kind in ("memory", "both")}
        return [] if self.field.book.analysts.mask else sorted(models)

    def _caveats(self, results: Results) -> Iterator[str]:
        yield from (f"{name}: {why}." for name, why in self.missing.items())
        if self.missing:
            yield "Repeat the command to ask what is missing. Refusals and invalid answers are not asked again."
        yield from self.field.caveats
        for name, samples in results.items():
            if stop := next((each.stopped for each in samples if each.stopped), None):
                yield f"{name} stopped trading on {stop.at[:10]}: {stop.why}."
            elif not any(each.fills for each in samples):
                yield f"{name} never traded."
        outside = [name for name in results if name not in PANELS and self._books[name].asks_outside]
        if alike := [name for name in outside if _are_alike(results[name])]:
            yield f"All samples voted alike for {', '.join(alike)}, as they do with a seed or a temperature of 0."
        yield from self._on_cutoffs(results)
        firsts = {name: samples[0] for name, samples in results.items()}
        by_return = sorted(
            firsts.values(), key=lambda run: (not run.traded_to_the_end, -(Goal().merit(run.metrics) or 0))
        )
        for text in map(str, of_ranking(by_return)):
            whose = [name for name, each in firsts.items() if text in map(str, each.caveats)]
            yield f"{', '.join(whose)}: {text}" if 0 < len(whose) < len(firsts) else text

    def _on_cutoffs(self, results: Results) -> Iterator[str]:
        book = self.field.book
        for name in (name for name in asked_outside(book) if name in results):
            cutoff = cutoff_of(book, [name], self._cutoffs)
            days = results[name][0].days
            versions = sorted({each for sample in results[name] for each in sample.votes.versions})
            if len(versions) > 1:
                yield f"{name} has answered as {' and as '.join(versions)}; its cut-off must be that of the newest."
            if searches_web(book, name):
                yield f"{name} searches the web, where it can read what happened, so it cannot show skill."
            elif cutoff is None:
                yield f"{name} cannot show skill without its training cut-off; add --cutoff {name}=DATE."
            elif not cutoff:
                yield f"If {name} has learned from this period, add --cutoff {name}=DATE."
            elif (later := sum(each > cutoff for each in days)) < len(days):
                when = day(cutoff * NS_PER_DAY)
                yield f"{name} is judged on the {later:,} of {len(days):,} days after its cut-off, {when}."


def _are_alike(samples: Sequence[SweepOutcome]) -> bool:
    return len(samples) > 1 and all(each.votes.stakes == samples[0].votes.stakes for each in samples)


def _memory_tests(panel: Book, archive: Place, cutoffs: Mapping[str, int], questions: int) -> list[RecallPlan]:
    book = replace(panel, analysts=replace(panel.analysts, models=tuple(cutoffs)))
    design = Design(questions, max(MIN_CASES, round(DAYS_PER_QUESTION * questions)))
    history = read_history(book, ArchiveSpan(archive, None, None), lambda _: None)
    plans = [plan_of(book, history, name, at, design) for name, at in cutoffs.items()]
    return [each for each in plans if each.before.cases]


def _total(name: str, estimates: Sequence[Estimate]) -> Estimate:
    """Add estimates up under a new name, without their parts."""
    amounts = [field for field, value in asdict(estimates[0]).items() if isinstance(value, int | Decimal)]
    totals: dict[str, Any] = {field: sum(getattr(each, field) for each in estimates) for field in amounts}
    return Estimate(model=name, **totals)
