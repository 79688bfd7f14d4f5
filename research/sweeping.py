"""Runs a sweep from start to end: asks the models, replays, judges the best row, and writes the folder."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

from quorum.console import Bar
from quorum.interrupt import stopped_by_interrupt
from quorum.replay.progress import asking_progress, replay_progress
from quorum.replay.sweep import Build, Sources, ask_models
from quorum.replay.sweep import sweep as outcomes_of
from quorum.reports.measures.outcome import Outcome, Setting
from quorum.reports.pages.sweep import Conclusion, write_sweep_page, write_table
from quorum.research.luck.choice import CHOSEN, NO_RESULT, RETURNS, choice_of_sweep, write_choice
from quorum.research.luck.explain import LIMITS, explained
from quorum.research.luck.verdict import Verdict
from quorum.storage.book.files import build_book
from quorum.storage.newfolder import NewFolder
from quorum.storage.trials import record_trials

TABLE, PAGE = "sweep.csv", "sweep.html"


def run_sweep(
    data: dict[str, Any], path: Path, settings: Sequence[Setting], sources: Sources, folder: Path, workers: int
) -> tuple[list[Outcome], Verdict]:
    """Run a sweep with a progress bar, log its trials, judge its best row and write its folder.

    `data` are the book's settings as the file `path` would contain them. After Ctrl-C, only finished outcomes count.
    """
    build = partial(build_book, path=path)
    book = build(data)
    if sources.cassette is not None:
        _ask(data, settings, sources, build)
    outcomes: list[Outcome] = []
    running = outcomes_of(data, settings, sources, min(workers, len(settings)), build)
    bar = Bar()
    task = bar.add_task("settings", total=len(settings))
    with closing(running), suppress(KeyboardInterrupt), bar:
        for outcome in running:
            outcomes.append(outcome)
            bar.update(task, advance=1)
    record_trials(outcome.trial for outcome in outcomes)
    choice = choice_of_sweep(book, outcomes)
    verdict = choice.verdict() if choice else NO_RESULT
    conclusion = Conclusion(verdict.sentence, verdict.caveats, list(explained(verdict)), LIMITS)
    with NewFolder(folder, (TABLE, PAGE, RETURNS, CHOSEN)) as new:
        write_choice(choice, new.path)
        write_table(outcomes, new.path / TABLE)
        write_sweep_page(book, outcomes, conclusion, new.path / PAGE)
        new.publish()
    return outcomes, verdict


def _ask(data: dict[str, Any], settings: Sequence[Setting], sources: Sources, build: Build) -> None:
    """Ask the models all questions without a recorded answer, before the replays start."""
    stopping = threading.Event()
    with stopped_by_interrupt(stopping.set), replay_progress() as on_progress, asking_progress() as on_asked:
        ask_models(data, settings, sources, on_progress, on_asked, stopping, build)
