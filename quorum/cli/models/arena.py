"""`quorum arena`: compares models, prompts and agents on the same data."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from msgspec.structs import replace

from quorum.cli.model_spending import confirm_estimates, print_estimate
from quorum.cli.options import MODEL_FORMS, Archive, AsJson, End, Overrides, Start, Yes, amount, ignore_options, pairs
from quorum.cli.overwriting import Force, users_word
from quorum.cli.printing import (
    emphasize,
    fail,
    interruptible,
    print_caveats,
    print_json,
    print_table,
    say,
    tell,
    tell_kept,
)
from quorum.display.choices import one_of
from quorum.runs.time_span import parse_time
from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.reports.pages.arena import Leaderboard
    from quorum.research.recall.measure import ClosedBook, Edges
    from quorum.schemas.book.book import Book


def arena(
    ctx: typer.Context,
    book: Annotated[
        Path,
        typer.Argument(metavar="BOOK.yaml|FOLDER", help="Book to backtest, or the folder of `ask`, a run or an arena."),
    ],
    model: Annotated[
        list[str] | None, typer.Option(help=f"Add this model to the comparison. Repeatable. {MODEL_FORMS}")
    ] = None,
    prompt: Annotated[list[str] | None, typer.Option(help="Also test each model with this prompt. Repeatable.")] = None,
    samples: Annotated[int, typer.Option(min=1, max=100, help="Number of times that each question is asked.")] = 3,
    protocol: Annotated[str, typer.Option(help="Use the dates and rules of a published benchmark: stockbench.")] = "",
    cutoff: Annotated[
        list[str] | None,
        typer.Option(
            help="End of a model's training data, as MODEL=DATE. Also tests whether it remembers earlier prices."
        ),
    ] = None,
    questions: Annotated[
        int, typer.Option(min=30, max=5000, help="Number of questions before and after the --cutoff date in that test.")
    ] = 200,
    budget_usd: Annotated[
        str,
        typer.Option(
            help="Maximum spending on model calls, in USD, including what earlier starts of this arena spent."
        ),
    ] = "",
    calls: Annotated[
        str, typer.Option(metavar="ROW", help="For a folder: list the calls of this row of its league, with their ids.")
    ] = "",
    estimate: Annotated[bool, typer.Option("--estimate", help="Print the expected cost, and call no model.")] = False,
    overrides: Overrides = None,
    archive: Archive = None,
    start: Start = None,
    end: End = None,
    out: Annotated[Path | None, typer.Option(help="Folder for the results. Default: runs/BOOK-arena.")] = None,
    cassette: Annotated[
        Path | None, typer.Option(help="Folder of recorded answers. Default: the book's, or one in --out.")
    ] = None,
    workers: Annotated[
        int | None, typer.Option(min=1, help="Number of processes for the backtests. Default: one per core.")
    ] = None,
    yes: Yes = False,
    force: Force = False,
    as_json: AsJson = False,
) -> None:
    """Compare models, prompts and agents, and write a leaderboard.

    The book is backtested once for each voter, with that voter as the only one. The league compares their calls
    with their vote, a coin toss and always-BUY, after costs and the bill. The cost of the model calls is shown first.
    Beyond $1, it needs your yes or a budget, such as --budget-usd. Repeat the command to resume. The exit code is 1
    if answers or results are missing.

    For a folder, the command prints its league and pays nothing. In a folder of `quorum ask`, a --model or --prompt
    first answers the stored questions of earlier mornings. Those answers never count as live.

    Example: quorum arena ask

    Example: quorum arena runs/btc --calls finance

    Example: quorum arena ask --model anthropic:claude-haiku-4-5 --budget-usd 2

    Example: quorum arena btc.yaml --model ollama:qwen3:8b --model anthropic:claude-haiku-4-5 --estimate
    """
    if calls:
        from quorum.cli.models.arena_folder import show_calls

        asking = "model", "prompt", "cutoff", "budget_usd", "estimate"
        ignore_options(ctx, "--calls", *asking, "protocol", "overrides", "archive", "start", "end", "out", "cassette")
        show_calls(book, calls, as_json=as_json)
        return

    cap = amount("--budget-usd", budget_usd, may_be_zero=True) if budget_usd else None
    if book.is_dir():
        from quorum.cli.ask.newcomers import Newcomers
        from quorum.cli.models.arena_folder import show_folder

        if protocol or overrides or archive or start or end or out or cassette or force:
            raise BookError(
                f"{book}: a folder takes only --calls, --model, --prompt, --cutoff, --budget-usd and --estimate"
            )
        show_folder(book, Newcomers(model or (), prompt or (), cutoff or (), cap, estimate, yes), as_json=as_json)
        return

    from quorum.books.files import cassette_of
    from quorum.cli.backtest.sweep import pool_of
    from quorum.reports.pages.arena import PAGE
    from quorum.research.arena.contest import Contest
    from quorum.research.arena.entrants import PROTOCOLS, ArenaOptions, field_of
    from quorum.research.experiments.model_answers import capped
    from quorum.runs.study import newest_study

    protocol = protocol and one_of(PROTOCOLS, protocol, "protocol")
    field = field_of(
        book, ArenaOptions(model or (), prompt or (), samples, protocol, overrides or (), archive, start, end)
    )
    contest = Contest(field, _cutoffs(field.book, cutoff), questions)
    for name in (test.model for test in contest.memory_tests if not test.after.cases):
        tell(f"too little data follows the cut-off of {name!r}, so only its recall is tested")
    for name in contest.untested:
        tell(f"too little data precedes the cut-off of {name!r}, so its memory is not tested")
    folder = out or Path("runs") / f"{book.stem}-arena"
    cassette = cassette or cassette_of(field.book, book) or folder / "cassette"
    costs = contest.estimate(cassette)
    if not as_json and any(each.questions for each in costs):
        print_estimate(field.book, costs)
    likely = f"the unanswered questions will likely cost ${sum(each.likely_usd for each in costs):,.2f}"
    if estimate:
        print_json(costs) if as_json else say(likely)
        return
    confirm_estimates([capped(field.book, cap)], costs, yes=yes)
    with users_word(force=force), interruptible("all answers are kept, so repeat the command to resume"):
        board = contest.run(folder, cassette, cap, lambda: pool_of(None, workers))
    print_json(board) if as_json else _print(board, newest_study(folder) / PAGE)
    tell_kept(folder, newest_study(folder))
    if contest.failed:
        fail(f"answers or results are missing for {', '.join(contest.failed)}")


def _cutoffs(book: Book, options: list[str] | None) -> dict[str, int]:
    from quorum.replay.cassette.find_questions import asked_outside

    dates = pairs("--cutoff", options, "MODEL=DATE").items()
    return {
        one_of(asked_outside(book), name, "hosted, local or Python model"): parse_time(at) or 0 for name, at in dates
    }


def _print(board: Leaderboard, page: Path) -> None:
    from quorum.cli.league_tables import print_league
    from quorum.reports.pages.arena import HEADINGS, LEGEND, LIKENESS_HEADINGS, LIKENESS_LEGEND, SAMPLES_NOTE

    say(f"{board.start} to {board.end}; days: {board.days:,}, samples: {board.samples}, trials: {board.trials:,}")
    print_league(replace(board.league, finding=board.conclusion), board.name)
    if board.samples > 1:
        say(SAMPLES_NOTE)
    print_table(HEADINGS, board.accounts())
    say(LEGEND)
    if board.likeness:
        print_table(LIKENESS_HEADINGS, (each.cells() for each in board.likeness))
        say(LIKENESS_LEGEND)
    if board.second_round:
        emphasize("", board.second_round.sentence)
    for each in board.memory:
        found = each.finding
        emphasize("", each.sentence)
        say(*each.cautions)
        before = _column(found.before, found.closed_before)
        after = _column(found.after, found.closed_after)
        edges = ((row, before.get(row, "too few"), after.get(row, "too few")) for row in before | after)
        print_table(("edge, bps", f"before {found.cutoff.removesuffix(' 00:00 UTC')}", "after"), edges)
        say("These intervals are 99 %, and 99.7 % for the wrong date and the closed book.")
    print_caveats(board.caveats)
    say(f"${board.spent_usd:,.4f} spent on models so far", page)


def _column(edges: Edges | None, closed: ClosedBook | None) -> dict[str, str]:
    rows = {"questions": f"{edges.questions:,}" if edges else "too few"}
    if edges:
        rows.update((arm, str(figure)) for arm, figure in edges.arms.items())
        rows |= {"follows wrong date": str(edges.decoy), "always BUY": str(edges.always_buy)}
    rows["closed book"] = str(closed.edge) if closed else "too few"
    if closed:
        rows["days claimed"] = f"{closed.claimed} of {closed.days}, {closed.right} right"
    return rows
