"""Runs a sweep from start to end: asks the models, replays, judges the best row, and writes the folder."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa
from msgspec.structs import replace

from quorum.display.console import fetch_progress
from quorum.replay.progress import asking_progress, replay_progress
from quorum.replay.settings import Sources
from quorum.reports.luck.verdict import LIMITS, Verdict, explained
from quorum.reports.measures.sweep_outcomes import HOW_RANKED, Outcome, Setting, ranked, sweep_caveats
from quorum.reports.pages.choice import NO_RESULT, choice_of_sweep, write_choice
from quorum.reports.pages.run_report import write_page
from quorum.reports.pages.sweep import MAX_ROWS, STOPPED, outcome_columns, sweep_charts
from quorum.reports.pages.tables import write_csv
from quorum.research.experiments.sweep import ask_models, book_with, sweep_books
from quorum.schemas.book.book import Book
from quorum.storage.atomic_folder import NewFolder
from quorum.storage.book.files import build_book
from quorum.storage.study import STUDY_FILES, Study, StudyRow, ending_of, publish_study
from quorum.storage.swept_books import SweptBooks
from quorum.storage.trial_log import record_trials
from quorum.strategies.host.loading import is_function

TABLE, PAGE = "sweep.csv", "sweep.html"


def run_sweep(
    data: dict[str, Any],
    path: Path,
    settings: Sequence[Setting],
    sources: Sources,
    folder: Path,
    workers: int,
    build_book: Callable[..., Book] = build_book,
) -> tuple[list[Outcome], Verdict]:
    """Run a sweep with a progress bar, count its backtests in the log of trials, and write its results to `folder`.

    Return the result of each combination, and the verdict on whether the best could be luck. `data` are the book's
    settings as the file `path` would contain them. After Ctrl-C, only finished backtests count; without any, the
    KeyboardInterrupt is raised and nothing is written. `newest_study` says where the results are.
    """
    build = partial(build_book, path=path)
    book, of_models = build(data), []
    if sources.cassette is not None:
        stopping = threading.Event()
        with replay_progress() as on_progress, asking_progress(stopping.set) as on_asked:
            of_models = ask_models(data, settings, sources, on_progress, on_asked, stopping, build)
    outcomes: list[Outcome] = []
    books = [book_with(data, setting, build) for setting in settings]
    running = sweep_books(books, settings, sources, min(workers, len(settings)))
    with closing(running), suppress(KeyboardInterrupt), fetch_progress("settings", len(settings)) as advance:
        for outcome in running:
            outcomes.append(outcome)
            advance(1)
    if not outcomes:
        raise KeyboardInterrupt("no setting is complete, so nothing was written")
    pa.default_memory_pool().release_unused()  # the verdict needs the room that the market data had
    record_trials(outcome.trial for outcome in outcomes)
    choice = choice_of_sweep(book, outcomes)
    verdict = choice.verdict() if choice else NO_RESULT
    verdict = replace(verdict, caveats=(*verdict.caveats, *of_models))
    with NewFolder(folder, STUDY_FILES["sweep"]) as new:
        write_choice(choice, new.path)
        write_csv(new.path / TABLE, outcome_columns(outcomes), outcomes)
        write_sweep_page(book, outcomes, verdict, new.path / PAGE)
        rows = [*ranked(outcomes), *(each for each in outcomes if each.failure)]
        caveats = [*verdict.caveats, *sweep_caveats(outcomes)]
        is_replayable = not any(map(is_function, book.code))
        is_interrupted = len(outcomes) < len(settings)
        ending = "unfinished" if is_interrupted else ending_of([bool(each.failure) for each in outcomes])
        Study("sweep", verdict.sentence, caveats, list(map(_study_row, rows)), is_replayable, ending).write(new.path)
        book_of = dict(zip(map(id, outcomes), books, strict=False))  # Ctrl-C leaves fewer outcomes
        results = [(book_of[id(each)], each.fills, each.end_equity, each.failure) for each in rows]
        SweptBooks.of(sources.replayed(), results).write(new.path)
        publish_study(new)
    return outcomes, verdict


def _study_row(outcome: Outcome) -> StudyRow:
    note = "" if outcome.traded_to_the_end else "stopped early" if outcome.fills else "never traded"
    more = {"pessimistic_return_pct": outcome.pessimistic_return_pct, "trades": outcome.trades}
    return StudyRow(dict(outcome.setting), {} if outcome.failure else outcome.metrics | more, outcome.failure or note)


def write_sweep_page(book: Book, outcomes: Sequence[Outcome], verdict: Verdict, path: Path) -> None:
    """Write the page with the settings and their results. Failed settings are counted and left out."""
    done = ranked(outcomes)
    context = {
        "book": book.name,
        "currency": book.currency,
        "settings": len(outcomes),
        "failed": len(outcomes) - len(done),
        "places": list(done[0].setting) if done else [],
        "rows": done[:MAX_ROWS],
        "largest": max((abs(outcome.metrics.get("total_return_pct") or 0) for outcome in done[:MAX_ROWS]), default=0)
        or 1,
        "stopped": sum(not outcome.traded_to_the_end for outcome in done),
        "sweep_caveats": [*verdict.caveats, *sweep_caveats(outcomes)],
        "conclusion": {"sentence": verdict.sentence, "figures": list(explained(verdict)), "limits": LIMITS},
        "how_ranked": HOW_RANKED,
        "mark": STOPPED,
    }
    write_page("sweep", path, sweep_charts([outcome for outcome in outcomes if not outcome.failure]), context)
