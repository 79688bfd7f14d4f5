"""Runs sweeps of a book's parsed settings, with any list of combinations."""

from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from quorum.books.combinations import Build
from quorum.replay.settings import Sources
from quorum.reports.measures.sweep_goal import Goal
from quorum.reports.measures.sweep_outcomes import Setting, SweepOutcome
from quorum.reports.pages.sweep_page import sweep_page
from quorum.research.experiments.plan import BookFile, ExperimentPlan
from quorum.research.experiments.summary import Experiment
from quorum.research.experiments.sweep_runner import local_pool, run_sweep
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book, with_values


def book_with(data: dict[str, Any], setting: Setting) -> Book:
    return parse_book(with_values(data, setting))


def plan_of(
    data: dict[str, Any], settings: Sequence[Setting], sources: Sources, build: Build = parse_book
) -> ExperimentPlan:
    varied = {path: [value] for setting in settings for path, value in setting.items()}
    plan = ExperimentPlan.of_book(BookFile(data, build, lambda *_: sources), varied, (None, None))
    return replace(plan, settings=settings)


def experiment_of(plan: ExperimentPlan, workers: int = 1) -> Experiment:
    with TemporaryDirectory() as folder, closing(local_pool(workers)) as pool:
        return run_sweep(plan, Path(folder), pool).experiment


def sweep(
    data: dict[str, Any], settings: Sequence[Setting], sources: Sources, workers: int, build: Build = parse_book
) -> list[SweepOutcome]:
    """Return the outcome of each setting."""
    return experiment_of(plan_of(data, settings, sources, build), workers).rows


def write_page(outcomes: Sequence[SweepOutcome], path: Path) -> None:
    """Write the page of made-up outcomes, ranked by their returns."""
    ranking = sorted(outcomes, key=lambda row: (not row.traded_to_the_end, -(row.metrics.get("total_return_pct") or 0)))
    sweep_page(outcomes, ranking, currency="USD", objective=Goal().metric, how_ranked=Goal().in_words()).write(path)
