"""Repeats a finished run on its own data and answers, for what-ifs, frictions, earnings and the live gap.

A run's folder may come from anyone. The buckets that it names are never contacted, no outside model is called, and a
local archive that it names is replayed only if it still has the rows that the run read.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from itertools import pairwise, zip_longest
from operator import ne
from pathlib import Path

import msgspec

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.archive.reader.files import Place
from quorum.display.formats import moment
from quorum.ledger.money import CENT, ZERO, exact, quantize, subtract
from quorum.market.frame import Frame
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.recorded import NO_ANSWERS, Verdict
from quorum.replay.cassette.sweep_verdicts import SharedAnswers
from quorum.replay.ports import Exchange, Strategy
from quorum.replay.same_rows import StoredData, own_archive
from quorum.replay.settings import Sources
from quorum.reports.pages.compare import Finished
from quorum.runs.log import JOURNAL
from quorum.runs.replay_inputs import Replayed, local_places
from quorum.runs.rundir import RunDir
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError, DivergedError
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.verdicts import VerdictFailed, VerdictRequested
from quorum.strategies.host.errors import as_book_error
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.loading import is_function

FROM_LIVE = "`quorum replay LAKE --book BOOK --set PATH=VALUE` backtests a session's lake with and without a change"
OnProgress = Callable[[int, int], None]
"""Takes the number of replays that are done, and their total."""


class RerunInputs:
    """What all reruns of one run share: its book, its data and its recorded answers."""

    def __init__(self, book: Book, sources: Sources, *, in_memory: bool = False) -> None:
        """`book` must come from `changed_book`, which checks its code. With `in_memory`, the data is read only once."""
        self.book = book
        self._sources = sources
        self._past = sources.past(book)
        self.answers = SharedAnswers(sources.verdicts, sources.cassette).for_run(book)
        self._kept: Data | None = None
        if in_memory:
            streamed = self.data()
            self._kept = Data(list(streamed.frames), list(streamed.inputs), self._past, sources.passages)

    def data(self) -> Data:
        """Return the data for one more rerun."""
        if self._kept:
            return self._kept
        sources = self._sources
        return Data.streamed(self.book, sources.opened(self.book), self._past, sources.passages)


class Rerun:
    """One repetition of a run, of which it is both the log and the gateway.

    A subclass keeps more in `market`, `journal` and `derived`, and changes what models said in `answer`.
    """

    def __init__(self, inputs: RerunInputs) -> None:
        self.inputs = inputs
        self.fills: list[OrderFilled] = []
        self.profit = ZERO
        """Rounded to a cent."""
        self.unanswered = Counter[tuple[str, str]]()
        """Questions without a recorded answer, by model and prompt digest."""

    def play(
        self, book: Book, data: Data, venue: Exchange | None = None, host: Callable[[Desk], Strategy] = CodeHost
    ) -> Backtest:
        """Backtest a variant of the run's book to the end, and return the finished backtest. Raises QuorumError."""
        with gc_paused(), as_book_error(str(book.strategy.rule)):
            backtest = Backtest(book, data, verdicts=self, venue=venue, sink=self, host=host)
            for frame in backtest:
                self.market(frame)
        self.profit = quantize(subtract(valuation.equity(backtest.desk), book.cash), CENT)
        return backtest

    def answer(self, request: VerdictRequested) -> Verdict:
        """Return the recorded answer to a question."""
        verdict = self.inputs.answers.answer(request)
        if isinstance(verdict, VerdictFailed) and verdict.reason in NO_ANSWERS:
            self.unanswered[request.model, request.prompt_sha256] += 1
        return verdict

    def market(self, frame: Frame) -> None:
        """Take market data that has been replayed."""

    def journal(self, event: Event) -> None:
        """Take any other input."""
        if type(event) is OrderFilled:
            self.fills.append(event)

    def derived(self, event: Event) -> None:
        """Take an event that the desk has emitted."""


def rerun_steps[Step, Setup, Result](
    steps: Sequence[Step],
    setups: Sequence[Setup],
    original: Result,
    replay: Callable[[Step, Setup], Result],
    on_progress: OnProgress,
) -> Iterator[tuple[Step, Result, Result]]:
    """Take the steps out of a run from the last to the first, and yield each with the results before and after it.

    Step n leads from setup n to setup n + 1. The last setup is the run's own, and has given `original`. A step that
    changes no setup costs no replay, and its two results are the same object.
    """
    count = 1 + sum(map(ne, setups, setups[1:]))
    done = 1
    on_progress(done, count)
    after = original
    for step, (without_step, with_step) in reversed([*zip(steps, pairwise(setups), strict=True)]):
        before = after
        if without_step != with_step:
            before = replay(step, without_step)
            done += 1
            on_progress(done, count)
        yield step, before, after
        after = before


def same_sources(run: Finished, archive: Place | None) -> Sources:
    """Return the sources of a `Rerun`: those of `sources_of`, without answers that were recorded after the run."""
    sources = sources_of(run, archive)
    return msgspec.structs.replace(sources, cassette=None) if run.summary.log == "full" else sources


def sources_of(run: Finished, archive: Place | None, *, keeps_period: bool = True) -> Sources:
    """Return a run's data, period and model answers. Raises ArchiveError if it cannot be repeated.

    `archive` replaces the run's own, and is not compared with it. Unless it `keeps_period`, all of its rows count.
    """
    replayed = Replayed.read(run.folder)
    folder = run.folder.resolve()
    if replayed is None:
        raise ArchiveError(f"{run.folder}: is a live session, or does not name its inputs; {FROM_LIVE}")
    if run.summary.interrupted:
        raise ArchiveError(
            f"{run.folder}: was interrupted, so another replay would cover more; replay it to its end first"
        )
    if run.book.retrieves and run.summary.log != "full":
        raise ArchiveError(f"{run.folder}: did not keep the passages that its models saw; replay it with --log full")
    verdicts = folder if run.summary.log == "full" else _recording(replayed.verdicts, folder)
    stored = StoredData.of(run.summary.run, run.folder)
    return Sources(
        archive=archive or own_archive(run.folder, run.book, replayed, stored, "quorum replay RUN"),
        covered=stored.covered if keeps_period else None,
        warm_text_keys=stored.warm_up.text_keys if keeps_period and stored.warm_up else None,
        start_ns=replayed.start_ns,
        end_ns=replayed.end_ns,
        leads_in=replayed.leads_in,
        verdicts=verdicts,
        cassette=_recording(replayed.cassette, folder),
        passages=folder,
    )


def _recording(written: str, folder: Path) -> Path | None:
    """Return a folder of recorded answers, or None if it is gone. Its questions then count as unanswered."""
    return next(filter(Path.is_dir, local_places(written, folder)), None)


def check_reproduced(run: Finished, fills: Sequence[OrderFilled], profit: Decimal, unanswered: int) -> None:
    """Raise DivergedError unless a repeated backtest has the original's fills and profit, and no more missing model
    answers.
    """
    if difference := _difference(run, fills, profit, unanswered):
        if any(map(is_function, run.book.hosted_code)):
            advice = "its function reads something that has changed since, or draws random numbers; replay it again"
        elif run.summary.log == "full":
            advice = "`quorum audit RUN` shows whether its data, its files or Quorum have changed"
        else:
            advice = "it did not log its answers, and their recording may have changed; replay it with --log full"
        raise DivergedError(f"{run.folder}: its own settings do not reproduce the run ({difference}); {advice}")


def _difference(run: Finished, fills: Sequence[OrderFilled], profit: Decimal, unanswered: int) -> str:
    """Return how a replay differs from the run, or an empty string."""
    missing = unanswered - sum(each.unanswered for each in run.coverage().values())
    if missing > 0:
        return f"{missing:,} answers are missing"
    for logged, again in zip_longest(RunDir(run.folder).events(JOURNAL, OrderFilled), fills):
        if logged != again:
            return f"the fills differ from {moment(min(each.occurred_at for each in (logged, again) if each))} UTC"
    stated = quantize(subtract(exact(run.summary.end_equity), run.book.cash), CENT)
    return "" if profit == stated else f"the profit is {profit} instead of {stated}"
