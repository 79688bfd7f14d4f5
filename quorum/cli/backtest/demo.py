"""`quorum demo`: generates a synthetic market with news, replays a book on it and writes the report."""

from __future__ import annotations

import os
import shlex
import sys
import threading
from pathlib import Path
from textwrap import shorten
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.options import MODEL_FORMS, Yes
from quorum.cli.printing import confirm, fail, interruptible, print_columns, say, tell
from quorum.runtime.garbage_collection import freeze, gc_paused
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.schemas.book.book import Book

OUT = Path("out") / "demo"
NEWS_PER_DAY = 4
"""Half the usual number if bars are long, because reading texts then takes most of the time."""
DAYS = 91
DAYS_WITH_MODEL = 20


def demo(
    out: Annotated[
        Path, typer.Option(help="Folder for the demo's data, book and results. An earlier demo there is overwritten.")
    ] = OUT,
    model: Annotated[str, typer.Option(help=f"Let this model decide, once a day. {MODEL_FORMS}")] = "",
    days: Annotated[
        int | None, typer.Option(help=f"Days of data. Default: {DAYS}, or {DAYS_WITH_MODEL} with --model.")
    ] = None,
    bar_min: Annotated[int, typer.Option(help="Length of a bar, in minutes.")] = 240,
    seed: Annotated[int, typer.Option(help="Random seed; the same seed gives the same market.")] = 1,
    mode: Annotated[
        str, typer.Option(help="How the vote and the rule combine: consensus, override or advisory.")
    ] = "consensus",
    flash_crash: Annotated[
        bool,
        typer.Option(
            "--flash-crash/--no-flash-crash", help="Include a fall of 12 % within four minutes, which trips a breaker."
        ),
    ] = True,
    fake_news: Annotated[
        bool, typer.Option("--fake-news", help="Add a flood of posts whose claims the prices contradict.")
    ] = False,
    yes: Yes = False,
) -> None:
    """Trade a synthetic market with news, and write a report.

    A trading rule and three built-in voters decide on the trades. All prices, publishers and headlines are invented, so
    the demo needs no network and no API key. With --model, a model of your choice decides alone. You are asked to
    confirm before anything costs money.

    Example: quorum demo --model ollama:qwen3:8b

    Example: quorum demo --fake-news

    Example: quorum demo --days 7 --bar-min 1
    """
    with gc_paused():
        from quorum.cli.backtest.replay_summary import run_replay
        from quorum.replay.settings import BacktestOptions
        from quorum.replay.synthetic import Scenario, write_archive
        from quorum.storage.book.demo import INSTRUMENT, demo_yaml, with_model
        from quorum.storage.book.files import load_book
        from quorum.storage.book.starter import write_book

        if days is None:
            days = DAYS_WITH_MODEL if model else DAYS
        scenario = Scenario((INSTRUMENT,), days, seed, flash_crash=flash_crash, fake_news=fake_news, bar_min=bar_min)
        if bar_min > 1:
            scenario = scenario._replace(news_per_day=NEWS_PER_DAY)
        book = out / "book.yaml"
        try:
            scenario.check()
        except ValueError as error:
            raise QuorumError(f"the demo cannot be generated: {error}") from None
        text = demo_yaml(book, mode, bar_min)
        if model:
            text = with_model(text, model, out)
        rows = write_archive(out / "archive", scenario)
        write_book({book: text}, force=True)
        say(f"{out / 'archive'}: {rows:,} synthetic bars and texts of {days} days (seed {seed})")
        read = load_book(book)
        cassette = out / "cassette" if read.asks_outside else None
        if cassette:
            _introduce(read, out / "archive", cassette, yes=yes)
        run_replay(read, BacktestOptions(archive=out / "archive", out=out / "run", cassette=cassette))
        freeze()
    if model:
        _require_votes(out / "run")
    say("", "Try next:")
    print_columns((f"  {command}", f"# {shows}") for command, shows in _next_steps(out, model).items())


def _introduce(book: Book, archive: Path, cassette: Path, *, yes: bool) -> None:
    """Confirm any cost, and show the answer to the first question. Exits if the model cannot be reached."""
    from quorum.replay.cassette.ask_models import Recording
    from quorum.replay.cassette.find_questions import ArchiveSpan, estimate_of, missing
    from quorum.replay.cassette.gateway import load_asked
    from quorum.replay.cassette.recorded import is_answer
    from quorum.reports.measures.answer_coverage import in_words
    from quorum.schemas.events.verdicts import VerdictGiven

    (name,) = book.asked
    known = load_asked(cassette)
    left = missing(book, ArchiveSpan(archive, None, None), known.recorded, known, lambda _: None, threading.Event())
    if not left:
        return
    cost = estimate_of(book, name, left, known.recorded)
    endpoint = book.models[name].endpoint
    with interruptible(), Recording(book, cassette, "demo") as recording:
        if cost.worst_usd:
            likely = f"${cost.likely_usd:,.2f}"
            tell(f"{len(left):,} questions will likely cost {likely}; at most ${book.budget.per_day_usd} a day")
            confirm("Make these calls?", "this demo costs money and", yes=yes)
        say(f"Asking {name} the first of {len(left):,} questions.")
        first = recording.ask_model(left[0])
    if isinstance(first, VerdictGiven):
        reason = shorten(first.reasoning, 300)
        say(f"{first.action} with confidence {first.confidence:g}, after {first.latency_ms / 1000:.1f} s: {reason}", "")
    elif not is_answer(first):
        advice = f"; check that the server at {endpoint} is running and has this model" if endpoint else ""
        fail(f"{name} does not answer ({in_words(first.reason, first.detail)}){advice}")


def _require_votes(run: Path) -> None:
    """Exit 1 if most questions got no vote, because the result then says nothing about the model."""
    from quorum.reports.measures.answer_coverage import in_words
    from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven
    from quorum.storage.log import JOURNAL
    from quorum.storage.rundir import RunDir

    failed = list(RunDir(run).events(JOURNAL, VerdictFailed))
    if len(failed) > (given := len(list(RunDir(run).events(JOURNAL, VerdictGiven)))):
        why = in_words(failed[0].reason, failed[0].detail)
        fail(f"{len(failed):,} of {len(failed) + given:,} questions got no vote ({why}); try another model")


def _next_steps(out: Path, model: str) -> dict[str, str]:
    program = sys.argv[0] if "MAKELEVEL" in os.environ else "quorum"  # with make, it need not be on the PATH
    run, book, cassette = (str(out / name) for name in ("run", "book.yaml", "cassette"))
    steps = (
        (["explain", run], "where the result came from, and whether it is luck"),
        (["arena", book, "--cassette", cassette, "--samples", "1"], "the same answers against a coin")
        if model
        else (["replay", run, "--without", "finance"], "the same market without one voter"),
        (["serve"] if out == OUT else ["serve", run], "each trade with its news and votes, in your browser"),
    )
    return {shlex.join([program, *words]): shows for words, shows in steps}
