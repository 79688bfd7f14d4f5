"""Repeats a backtest with a change into a new run (a what-if), and counts the questions that its answers covered."""

from pathlib import Path

import msgspec

from quorum.archive.reader.files import Place
from quorum.replay.difference.changes import ALLOW, WhatIfChange, changed_book
from quorum.replay.difference.comparison import RunComparison, compare_runs
from quorum.replay.difference.rerun import sources_of
from quorum.replay.settings import BacktestOptions
from quorum.reports.pages.compare import Finished
from quorum.runs.caveat import CONFIRMABLE
from quorum.runs.rundir import SUMMARY
from quorum.runs.stored_caveats import frame_caveats
from quorum.schemas.errors import ArchiveError


class AnswerCounts(msgspec.Struct, frozen=True):
    """How a model's questions were answered in a what-if: from the record, by a built-in voter, or not at all."""

    model: str
    questions: int
    recorded: int
    computed: int
    unanswered: int
    recorded_pct: float


def replay_changed(original: Path, change: WhatIfChange, out: Path) -> RunComparison:
    """Write the what-if of a run to `out`, and compare the two. Raises QuorumError."""
    from quorum.replay.run import RunningReplay  # noqa: PLC0415 - a server needs it only in a child process

    run = Finished.read(original)
    RunningReplay(changed_book(run.book, confirming(run, change)), same_inputs(run, out)).run(lambda _: None)
    return compare_runs(original, out)


def confirming(run: Finished, change: WhatIfChange) -> WhatIfChange:
    """Return a change that also confirms what a run was stored with. An earlier release may never have asked."""
    codes = {ALLOW + each.code: True for each in run.summary.all_caveats if each.code in CONFIRMABLE}
    return msgspec.structs.replace(change, settings=codes | change.settings)


def same_inputs(run: Finished, out: Path, archive: Place | None = None) -> BacktestOptions:
    """Return the settings that replay a run's period, data and answers into `out`, without a report.

    `archive` replaces the run's own, and is used as it is. Raises ArchiveError if the run cannot be repeated.
    """
    sources = sources_of(run, archive, keeps_period=archive is None)
    log = run.summary.log
    if out.resolve() in (run.folder.resolve(), sources.verdicts):
        raise ArchiveError(f"{out}: the what-if would replace a run that it reads; choose another folder with --out")
    try:
        of_frames = frame_caveats(run.summary.run)
    except msgspec.ValidationError as error:
        raise ArchiveError(f"{run.folder / SUMMARY}: not a valid summary: {error}") from None
    return BacktestOptions(
        **msgspec.structs.asdict(sources),
        out=out,
        report=False,
        log=log,
        repeats_verdicts=log == "full",
        frame_caveats=of_frames,
    )


def answers_of(run: Finished) -> list[AnswerCounts]:
    """Return how each model's questions were answered in a what-if that has just ended."""
    return [
        AnswerCounts(model, n.requests, n.recorded, n.asked, n.unanswered, round(100 * n.recorded / n.requests, 2))
        for model, n in run.coverage().items()
        if n.requests
    ]
