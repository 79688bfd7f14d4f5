"""Measure the cost of a backtest with a model, and of the same backtest again with the recorded answers.

It asks a year of questions. The model is a local stub behind a real HTTP server, called through the real SDK; its
prices are made up. Run it from the repository's root: `python -m benchmarks.cassette`.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import NamedTuple

import msgspec

from benchmarks.market import write_market
from benchmarks.quorum_ema import INSTRUMENT, archived
from benchmarks.stubmodel import StubModel, stub_model
from quorum.replay.cassette.find import Span, estimate
from quorum.replay.run import Run
from quorum.replay.settings import Settings
from quorum.reports.pages.results import Summary
from quorum.schemas.book.book import (
    AnalystSettings,
    Book,
    ConsensusSettings,
    FeatureSettings,
    Instrument,
    ModelSettings,
    StrategySettings,
)
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.events.verdicts import NOTHING

YEAR_MIN = 525_600
USD_PER_MILLION = Decimal("0.15"), Decimal("0.60")
SEED = 1


class Row(NamedTuple):
    """Questions, calls and cost of one run."""

    name: str
    questions: int
    recorded: int
    asked: int
    over_budget: int
    calls: int
    cost_usd: Decimal
    seconds: float
    log_sha256: str


def book_of(stub: StubModel, budget_usd: Decimal | None = None) -> Book:
    """Return a book that asks one model every 15 minutes and trades on its answers."""
    return Book(
        name="year",
        instruments=(Instrument(id=INSTRUMENT),),
        features=FeatureSettings(ema_fast=400, ema_slow=1000),
        analysts=AnalystSettings(models=("stub",)),
        models={
            "stub": ModelSettings(
                kind="openai",
                model_id="stub-1",
                endpoint=stub.url,
                usd_per_million_prompt_tokens=USD_PER_MILLION[0],
                usd_per_million_reply_tokens=USD_PER_MILLION[1],
                max_concurrent=50,
            )
        },
        consensus=ConsensusSettings(agree=1),
        strategy=StrategySettings(stop_atr=3.0),
        budget=BudgetSettings(per_run_usd=budget_usd),
    )


def measured(name: str, book: Book, archive: Path, folder: Path, cassette: str = "cassette") -> Row:
    """Replay a book with a cassette and return its costs."""
    settings = Settings(archive=archive, out=folder / name, cassette=folder / cassette, report=False)
    began = time.perf_counter()
    summary = Run(book, settings).run(lambda _: None)
    elapsed_s = time.perf_counter() - began
    assert isinstance(summary, Summary)  # noqa: S101 # always true with a full log
    coverage = msgspec.to_builtins(summary.run["coverage"])["stub"]
    return Row(
        name,
        questions=coverage["requests"],
        recorded=coverage["recorded"],
        asked=coverage["asked"],
        over_budget=coverage["over_budget"],
        calls=coverage["calls"],
        cost_usd=Decimal(coverage["cost_usd"]),
        seconds=elapsed_s,
        log_sha256=summary.log_sha256,
    )


def compare(minutes: int, show: Callable[[str], None]) -> tuple[Row, Row, Row, Row]:
    """Measure a run and its repetition, then a run with half the budget and its repetition.

    Raises SystemExit if the second run costs anything or leaves a different log, or if a budget is exceeded.
    """
    with tempfile.TemporaryDirectory() as made, stub_model() as stub:
        folder = Path(made)
        write_market(folder / "market.parquet", minutes, SEED)
        archive, book = archived(folder / "market.parquet"), book_of(stub)
        (costs,) = estimate(book, Span(archive, None, None), folder / "cassette", lambda _: None)
        show(
            f"estimate: {costs.questions:,} questions, ${costs.worst_usd:.4f} at worst, ${costs.likely_usd:.4f} likely"
        )
        first = measured("first", book, archive, folder)
        second = measured("second", book, archive, folder)
        cap = (first.cost_usd / 2).quantize(Decimal("0.0001"))
        show(f"half the cost of the first run: ${cap}")
        short = measured("short of money", book_of(stub, cap), archive, folder, "short")
        again = measured("short again", book_of(stub, cap), archive, folder, "short")
        if stub.calls != first.calls + short.calls + again.calls:
            raise SystemExit("a model call was not counted")
    if second.calls or second.cost_usd or second.log_sha256 != first.log_sha256:
        raise SystemExit("the second run called a model, cost money, or has another log")
    if not first.cost_usd > NOTHING or short.cost_usd + again.cost_usd > cap:
        raise SystemExit("no call was paid for, or a budget was exceeded")
    return first, second, short, again


def _main() -> None:
    parser = argparse.ArgumentParser(description="Replay a year of 15-minute questions twice, with a stub model.")
    parser.add_argument(
        "--minutes", type=int, default=YEAR_MIN, metavar="N", help="length of the replay in minutes (default: a year)"
    )
    arguments = parser.parse_args()
    rows = compare(arguments.minutes, print)
    line = "{:<16}{:>10}{:>10}{:>10}{:>13}{:>9}{:>12}{:>9}  {}"
    print(line.format("run", "questions", "recorded", "asked", "over budget", "calls", "USD", "s", "log_sha256"))
    for row in rows:
        counts = (f"{count:,}" for count in row[1:6])
        print(line.format(row.name, *counts, f"{row.cost_usd:.6f}", f"{row.seconds:.1f}", row.log_sha256[:16]))


if __name__ == "__main__":
    _main()
