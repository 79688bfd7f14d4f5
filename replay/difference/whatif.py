"""Repeats a backtest with a change (a what-if), and reports how many questions its recorded model answers covered.

A run's folder may come from anyone. The buckets that it names are never contacted, and a local archive that it names is
replayed only if its files have the digests that the run recorded.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from decimal import Decimal
from itertools import zip_longest
from pathlib import Path

import msgspec

from quorum.archive.reader.archive import open_archive
from quorum.archive.reader.files import Place
from quorum.connectors.store.protocol import S3_PREFIX
from quorum.display.formats import moment
from quorum.ledger.money import CENT, exact, quantize, subtract
from quorum.replay.difference.changes import ALLOW, WhatIfChange, changed_book
from quorum.replay.difference.comparison import RunComparison, compare_runs
from quorum.replay.settings import BacktestOptions, Sources
from quorum.replay.warm_up import Past
from quorum.reports.measures.caveat import CONFIRMABLE
from quorum.reports.measures.stored_caveats import frame_caveats
from quorum.reports.pages.compare import Finished, input_digests
from quorum.runs.log import JOURNAL
from quorum.runs.replay_inputs import Replayed, WarmUp, local_places
from quorum.runs.rundir import SUMMARY, RunDir
from quorum.schemas.errors import ArchiveError, DivergedError, QuorumError
from quorum.schemas.events.execution import OrderFilled
from quorum.strategies.host.loading import is_function

FROM_LIVE = "`quorum replay LAKE --book BOOK --set PATH=VALUE` backtests a session's lake with and without a change"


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
    sources = _sources(run, archive)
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


def same_sources(run: Finished, archive: Place | None) -> Sources:
    """Return a run's data, period and model answers for repeating it in memory, without answers that were recorded
    later.
    """
    sources = _sources(run, archive)
    return msgspec.structs.replace(sources, cassette=None) if run.summary.log == "full" else sources


def _sources(run: Finished, archive: Place | None) -> Sources:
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
    return Sources(
        archive=archive or _own_archive(run, replayed),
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


def _own_archive(run: Finished, replayed: Replayed) -> Path:
    places = local_places(replayed.archive, run.folder)
    for place in places:
        if _is_unchanged(place, run, replayed):
            return place
    if replayed.archive.startswith(S3_PREFIX):
        problem = "is in a bucket, which is read only if you name it; use"
    elif places:
        problem = "has changed since the run; replay the book again, or accept other data with"
    else:
        problem = "was not found; start Quorum in the directory where the run was made, or use"
    error = ArchiveError(f"{run.folder}: its archive {problem} `quorum replay RUN --archive PLACE`")
    error.add_note(f"the run read {replayed.archive}")  # the command line prints notes, and the API does not
    raise error


def _is_unchanged(place: Path, run: Finished, replayed: Replayed) -> bool:
    try:
        archive = open_archive(place, run.book, replayed.start_ns, replayed.end_ns)
        deque(archive.frames(), maxlen=0)  # the digests cover the files that were read
        used = msgspec.convert(run.summary.run.get("warm_up"), WarmUp | None)
        is_same = [each.sha256 for each in archive.inputs()] == input_digests(run.summary)
        return is_same and Past(place, run.book, replayed.start_ns).equals(used)
    except (QuorumError, msgspec.ValidationError):  # its message could quote a file that is no archive
        return False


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


def answers_of(run: Finished) -> list[AnswerCounts]:
    """Return how each model's questions were answered in a what-if that has just ended."""
    return [
        AnswerCounts(model, n.requests, n.recorded, n.asked, n.unanswered, round(100 * n.recorded / n.requests, 2))
        for model, n in run.coverage().items()
        if n.requests
    ]
