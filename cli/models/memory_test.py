"""`quorum models memory-test`: estimates how much of a model's edge comes from having seen the period in training."""

from __future__ import annotations

import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.asking import exit_if_unanswered, print_estimate
from quorum.cli.options import Archive, AsJson, End, Overrides, Start
from quorum.cli.printing import emphasize, print_json, print_table, say, tell
from quorum.collector import gc_paused
from quorum.interrupt import stopped_by_interrupt
from quorum.schemas.errors import BookError
from quorum.storage.span import parse_span, parse_time

if TYPE_CHECKING:
    from quorum.research.recall.measure import ClosedBook, Conclusion, Edges
    from quorum.schemas.book.book import Book


def memory_test(
    book: Annotated[Path, typer.Argument(metavar="BOOK.yaml", help="Book whose models to test.")],
    cutoff: Annotated[list[str], typer.Option(help="MODEL=DATE: a model to test and the end of its training data.")],
    cassette: Annotated[Path, typer.Option(help="Folder for the recorded calls and answers; created if missing.")],
    overrides: Overrides = None,
    archive: Archive = None,
    start: Start = None,
    end: End = None,
    questions: Annotated[int, typer.Option(min=30, max=5000, help="Questions on each side of a cut-off.")] = 200,
    days: Annotated[int, typer.Option(min=30, max=5000, help="Closed-book days on each side of a cut-off.")] = 60,
    horizon_min: Annotated[
        int | None, typer.Option(min=1, help="Minutes over which a vote is scored. Default: strategy.bias_ttl_min.")
    ] = None,
    estimate: Annotated[bool, typer.Option("--estimate", help="Print what the test costs; make no calls.")] = False,
    as_json: AsJson = False,
) -> None:
    """Test whether a model's edge is skill or memory.

    Asks a sample of the book's questions from before and after each model's cut-off in four versions: as recorded,
    masked, masked with the true name and date, and masked with wrong ones. It also asks what happened on single days,
    without data. Calls stay within the book's budget, and no answer is paid for twice: repeat the command to resume.
    Exits 1 if questions remain unanswered.

    Example: quorum models memory-test my.yaml --cutoff claude=2025-08-01 --cassette cassettes/my --estimate
    """
    from quorum.replay.cassette.find import Span
    from quorum.replay.progress import asking_progress, replay_progress
    from quorum.research.recall import asking
    from quorum.research.recall.arms import Design, plan_of, read_history
    from quorum.research.recall.measure import conclude, measure
    from quorum.storage.book.files import archive_of, load_book

    read = load_book(book, overrides, archive)
    cutoffs = _cutoffs(read, cutoff)
    span = Span(archive_of(read, book, archive), *parse_span(start, end))
    design = Design(questions, days, max(horizon_min or read.strategy.bias_ttl_min, read.analysts.every_min))
    with gc_paused(), replay_progress() as on_progress:
        history = read_history(read, span, on_progress)
    plans = [plan_of(read, history, model, at, design) for model, at in cutoffs.items()]
    for model in (plan.model for plan in plans if not plan.after.cases):
        tell(f"too little data follows the cut-off of {model!r}, so only its recall is tested")
    costs = asking.estimate(read, plans, cassette)
    if not as_json and (estimate or any(each.worst_usd for each in costs)):
        print_estimate(read, costs)
    if estimate:
        if as_json:
            print_json(costs)
        return
    stopping = threading.Event()
    with stopped_by_interrupt(stopping.set), asking_progress() as on_asked:
        asked = asking.ask(read, plans, span, cassette, on_asked, stopping)
    sys.stderr.write(f"{asked.calls.total():,} calls for ${sum(asked.cost_usd.values()):.6f}\n")
    exit_if_unanswered(asked)
    conclusions = [conclude(measure(plan, asking.votes_of(read, plan, asked.recorded))) for plan in plans]
    if as_json:
        print_json(conclusions)
    else:
        _print(conclusions, design.horizon_min)


def _cutoffs(book: Book, options: list[str]) -> dict[str, int]:
    from quorum.replay.cassette.find import asked_outside

    models, cutoffs = asked_outside(book), dict[str, int]()
    if not models:
        raise BookError(f"book {book.name}: asks only offline voters; add a hosted, local or Python model to test")
    for option in options:
        model, _, date = option.rpartition("=")
        if model not in models or model in cutoffs:
            raise BookError(f"--cutoff {option}: write MODEL=DATE, at most once for each of {', '.join(models)}")
        cutoffs[model] = parse_time(date) or 0
    return cutoffs


def _print(conclusions: list[Conclusion], horizon_min: int) -> None:
    for each in conclusions:
        found = each.finding
        emphasize(each.sentence)
        say(*each.cautions)
        before, after = _column(found.before, found.closed_before), _column(found.after, found.closed_after)
        rows = ((row, before.get(row, "too few"), after.get(row, "too few")) for row in before | after)
        print_table(("", f"before {found.cutoff.removesuffix(' 00:00 UTC')}", "after"), rows)
    say(
        f"Edges are vote times return over {horizon_min:,} min (closed book: a day), in bps before costs, with 99 %"
        " intervals (99.7 % for the wrong date and the closed book)."
    )


def _column(edges: Edges | None, closed: ClosedBook | None) -> dict[str, str]:
    rows = {"questions": f"{edges.questions:,}" if edges else "too few"}
    if edges:
        rows.update((arm, str(figure)) for arm, figure in edges.arms.items())
        rows |= {"follows wrong date": str(edges.decoy), "always BUY": str(edges.always_buy)}
    rows["closed book"] = str(closed.edge) if closed else "too few"
    if closed:
        rows["days claimed"] = f"{closed.claimed} of {closed.days}, {closed.right} right"
    return rows
