"""An arena from start to end: price it, ask the models, replay every entrant, and write the leaderboard."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing
from decimal import Decimal
from itertools import cycle, product
from pathlib import Path

from msgspec.structs import asdict, replace

from quorum.archive.reader.files import Place
from quorum.display.formats import day
from quorum.replay.cassette.find_questions import Estimate, Span, asked_outside, estimate, estimate_of
from quorum.replay.cassette.gateway import load_asked
from quorum.replay.process_pool import Pool
from quorum.reports.measures.sweep_outcomes import sweep_caveats
from quorum.reports.pages.arena import Leaderboard
from quorum.research.arena.entrants import COIN, HOLD, Field
from quorum.research.arena.standings import MEMORY, Results, conclusions, median_sample, standings_of
from quorum.research.experiments.experiment import Preview, check_periods
from quorum.research.experiments.model_answers import Asker, left_to_ask
from quorum.research.experiments.outputs import line_of
from quorum.research.experiments.plan import drawn
from quorum.research.experiments.result_store import Store
from quorum.research.experiments.runner import Runner, progress
from quorum.research.recall.measure import MAX_INVALID_SHARE, Conclusion, conclude, measure, votes_of
from quorum.research.recall.question_variants import MIN_CASES, Design, Plan, plan_of, read_history
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.accounting import VOTE_NAME
from quorum.storage.trial_log import count_trials, record_trials

DAYS_PER_QUESTION = 0.3
"""Number of closed-book days in a memory test, for each of its questions."""
LINES = list(product(("solid", "dash", "dashdot"), (f"c{n}" for n in range(8))))


class Contest:
    """The backtests and memory tests of a field."""

    def __init__(self, field: Field, cutoffs: Mapping[str, int], questions: int) -> None:
        """Plan everything, and ask no model. Raises QuorumError.

        `cutoffs` has the end of training of each model whose memory is tested, in ns. That test takes its `questions`
        from the whole archive, so that the backtests can be short.
        """
        plan = field.plan
        books = {candidate: plan.book(candidate) for candidate in plan.candidates()}
        check_periods(plan, Preview(books, Counter()))
        self.field, self._books = field, {candidate.models: each for candidate, each in books.items()}
        self._rows = {candidate.models: plan.rows(candidate, plan.periods) for candidate in books}
        self._span = Span(next(iter(plan.books.values())).archive, *plan.periods[0][:2])
        self.memory_tests = _memory_tests(field.book, self._span.archive, cutoffs, questions) if cutoffs else []
        self.missing: dict[str, str] = {}
        """Why answers are missing, by entrant or memory test."""
        self._answered: set[str] = set()
        """Entrants and tests for which the estimate found nothing to ask. They need no key."""
        self._memory: list[Conclusion] = []

    def _asking(self) -> Iterator[tuple[str, Book]]:
        """Yield each entrant's name with the book of each sample. The consensus reuses answers if it can."""
        panel = self.field.book
        is_alike = all(self._books[name].slots == panel.slots for name in asked_outside(panel))
        reuses = is_alike and not (panel.questions_depend_on_trades or panel.questions_follow_rule)
        for name, book in self._books.items():
            if book.asks_outside and not (name == VOTE_NAME and reuses):
                yield from ((name, drawn(book, 0, row.sample)) for row in self._rows[name])

    def estimate(self, cassette: Path) -> list[Estimate]:
        """Return the cost of what the cassette does not answer, for each entrant and memory test."""
        found: dict[str, list[Estimate]] = {}
        for name, book in self._asking():
            found.setdefault(name, []).extend(estimate(book, self._span, cassette, lambda _: None))
        for test in self.memory_tests:
            book, recorded = self._books[test.model], load_asked(cassette).recorded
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
        plan = self.field.plan
        with closing(Store(folder)) as store:
            self.ask(asker := Asker(store, cassette, cap))
            with closing(open_pool()) as pool:
                with progress(len(plan.candidates()) * plan.matrix.samples) as advance:
                    self.replay_voters(runner := Runner(plan, store, pool, asker, advance, scores_votes=True))
                return self.finish(runner, asker, folder)

    def ask(self, asker: Asker) -> None:
        """Record each voter's answers, and conclude the memory tests. A model that fails does not stop the others."""
        self._ask(asker, self._rows.keys() - {VOTE_NAME})
        for test in self.memory_tests:
            name, book = f"memory of {test.model}", self._books[test.model]
            if name not in self._answered and (why := asker.ask_these(book, list(test.requests()))):
                self.missing[name] = why
            else:
                self._memory.append(conclude(measure(test, votes_of(book, test, load_asked(asker.cassette).recorded))))

    def replay_voters(self, runner: Runner) -> Results:
        """Replay all entrants but the consensus, unless that has been done."""
        return self._replayed(runner, [name for name in self._rows if name != VOTE_NAME])

    def finish(self, runner: Runner, asker: Asker, folder: Path) -> Leaderboard:
        """Add the consensus and write the leaderboard. Raises QuorumError if not even the coin has a result."""
        if not any(name in self.field.book.asked for name, _ in self._excluded(self.replay_voters(runner))):
            self._ask(asker, [VOTE_NAME])  # without one of its voters, it would be paid for and not ranked
        plan, results = self.field.plan, self._replayed(runner, self._rows)
        coin, excluded = results[COIN][0], dict(self._excluded(results))
        if COIN in excluded or not (coin.votes.days and coin.days):
            raise QuorumError(excluded.get(COIN, "the period is too short to score a vote; choose a longer one"))
        tried = [samples[0].trial for name, samples in results.items() if name != COIN and name not in excluded]
        record_trials(tried)
        trials = max(count_trials(tried) + 1, len(results))  # the coin is tested too, but nobody would choose it
        results = {name: samples for name, samples in results.items() if name not in excluded}
        caveats = [f"{name} is not ranked: {why}." for name, why in excluded.items()] + list(self._caveats(results))
        results[HOLD] = [replace(coin, returns=coin.market)]
        remembering = self._remembering(coin.days[0] * NS_PER_DAY)
        standings = [
            replace(each, finding=MEMORY) if each.name in remembering else each
            for each in standings_of(results, trials, plan.periods_per_year)
        ]
        board = Leaderboard(
            name=plan.name,
            start=day(coin.days[0] * NS_PER_DAY),
            end=day(coin.days[-1] * NS_PER_DAY),
            days=len(coin.days),
            samples=plan.matrix.samples,
            trials=trials,
            conclusion=" ".join(conclusions(standings)),
            caveats=caveats,
            spent_usd=asker.spent(),
            standings=standings,
            excluded=excluded,
            memory=self._memory,
        )
        styles = dict(zip(results, cycle(LINES), strict=False)) | {COIN: ("dot", "hold"), HOLD: ("solid", "hold")}
        curves = [line_of(name, hue, dash, [median_sample(results[name])]) for name, (dash, hue) in styles.items()]
        board.write(folder, curves)
        return board

    def _excluded(self, results: Results) -> Iterator[tuple[str, str]]:
        """Yield the entrants whose result is not their voters', and why. Silence would win in a falling market."""
        shares = {name: max(each.votes.failed_share for each in samples) for name, samples in results.items()}
        failing = [name for name, share in shares.items() if share > MAX_INVALID_SHARE]
        for name, samples in results.items():
            if failure := max(each.failure for each in samples):
                yield name, failure
            elif name == VOTE_NAME and (lacking := [each for each in failing if each in self.field.book.asked]):
                yield name, f"it lacks the votes of {', '.join(lacking)}"
            elif name in failing:
                yield name, f"{100 * shares[name]:.0f} % of a sample's answers are missing, invalid or late"

    def _remembering(self, start_ns: int) -> list[str]:
        """Return the entrants with a model that remembers a part of the period, and sees it without a mask."""
        trained_on = {test.model for test in self.memory_tests if start_ns < test.cutoff_ns}
        models = trained_on & {each.finding.model for each in self._memory if each.kind in ("memory", "both")}
        return [name for name, book in self._books.items() if models & set(book.asked) and not book.analysts.mask]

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
        outside = [name for name in results if name != VOTE_NAME and self._books[name].asks_outside]
        if alike := [
            name for name in outside if len({each.votes.days for each in results[name]}) == 1 < len(results[name])
        ]:
            yield f"All samples voted alike for {', '.join(alike)}, as they do with a seed or a temperature of 0."
        tested = {test.model for test in self.memory_tests}
        if untested := [name for name in asked_outside(self.field.book) if name in results and name not in tested]:
            yield f"{', '.join(untested)} may remember this period from training; test that with --cutoff MODEL=DATE."
        firsts = {name: samples[0] for name, samples in results.items()}
        for text in sweep_caveats(list(firsts.values())):
            whose = [name for name, each in firsts.items() if text in each.unmodeled.values()]
            yield f"{', '.join(whose)}: {text}" if 0 < len(whose) < len(firsts) else text


def _memory_tests(panel: Book, archive: Place, cutoffs: Mapping[str, int], questions: int) -> list[Plan]:
    book = replace(panel, analysts=replace(panel.analysts, models=tuple(cutoffs)))
    horizon_min = max(book.strategy.bias_ttl_min, book.analysts.every_min)
    design = Design(questions, max(MIN_CASES, round(DAYS_PER_QUESTION * questions)), horizon_min)
    history = read_history(book, Span(archive, None, None), lambda _: None)
    return [plan_of(book, history, name, at, design) for name, at in cutoffs.items()]


def _total(name: str, estimates: Sequence[Estimate]) -> Estimate:
    """Add estimates up under a new name, without their parts."""
    amounts = [field for field, value in asdict(estimates[0]).items() if isinstance(value, int | Decimal)]
    return Estimate(model=name, **{field: sum(getattr(each, field) for each in estimates) for field in amounts})
