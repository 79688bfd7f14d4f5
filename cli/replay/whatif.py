"""`quorum whatif`: replays a run with other settings, models or another rule, and shows what that changes."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorum.cli.book.overrides import parse_value
from quorum.cli.output import print_json
from quorum.cli.replay.compare import print_comparison
from quorum.cli.replay.replay import INTERRUPTED, run_with_progress
from quorum.schemas.errors import BookError

if TYPE_CHECKING:
    from quorum.replay.sweep import Scalar
    from quorum.schemas.book.book import Book


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command("whatif")(whatif)


def whatif(
    run: Annotated[Path, typer.Argument(help="Folder of a run.")],
    settings: Annotated[
        list[str] | None, typer.Option("--set", help="SETTING=VALUE; null turns a limit off. Repeat for each.")
    ] = None,
    without: Annotated[list[str] | None, typer.Option(help="Voter or candidate to leave out. Repeat for each.")] = None,
    added: Annotated[
        list[str] | None, typer.Option("--with", help="Built-in voter, or model of the book, that votes too.")
    ] = None,
    rule: Annotated[str | None, typer.Option(help="Another rule: a .py file, or see `quorum strategy list`.")] = None,
    archive: Annotated[str | None, typer.Option(help="The run's archive, if it has moved or is in a bucket.")] = None,
    out: Annotated[Path | None, typer.Option(help="Keep the new run, with a report, in this folder.")] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print JSON instead of the tables.")] = False,
) -> None:
    """Replay a run with a change, and show what differs.

    Uses the run's own period, data and recorded answers. No paid model is called: a question without a recorded answer
    goes unanswered, unless it is for a built-in voter. See docs/comparing.md.

    Example: quorum whatif runs/btc --set risk.order_pct=5 --without textblob
    """
    from tempfile import TemporaryDirectory

    import msgspec

    from quorum.connectors.store.protocol import place_of
    from quorum.replay.collector import gc_paused
    from quorum.replay.difference.comparison import compare_runs
    from quorum.replay.difference.whatif import answers_of, same_inputs
    from quorum.replay.report.compare import Finished
    from quorum.replay.run import Run

    original = Finished.read(run)
    book = _book(original.book, settings or [], without or [], added or [], rule)
    with gc_paused(), TemporaryDirectory(prefix="quorum-what-if-") as scratch:
        inputs = same_inputs(original, out or Path(scratch), place_of(archive) if archive else None)
        if run_with_progress(Run(book, msgspec.structs.replace(inputs, report=out is not None))).interrupted:
            raise typer.Exit(INTERRUPTED)
        compared, answers = compare_runs(run, inputs.out).page(), answers_of(Finished.read(inputs.out))
    if as_json:
        print_json({"answers": answers, "comparison": compared})
        return
    sys.stdout.write(f"A: {run}\nB: {out or 'the what-if; --out FOLDER keeps it'}\n")
    print_comparison(compared)
    for each in answers:
        sys.stdout.write(
            f"{each.model}: recorded answers cover {each.recorded_pct:g} % of {each.questions:,} questions;"
            f" {each.computed:,} computed, {each.unanswered:,} unanswered\n"
        )


def _book(book: Book, settings: list[str], without: list[str], added: list[str], rule: str | None) -> Book:
    from msgspec.structs import replace

    from quorum.connectors.files.code import read_code
    from quorum.replay.difference.changes import Change, changed_book, one_of
    from quorum.strategies.runtime import check_code

    candidates = book.rollout.candidates
    known = [*book.analysts.models, *(each.model for each in candidates)]
    dropped = {one_of(known, name, "voting model") for name in without}
    kept = tuple(each for each in candidates if dropped.isdisjoint((each.model, each.replaces)))
    book = replace(book, rollout=replace(book.rollout, candidates=kept))
    models = [name for name in book.analysts.models if name not in dropped] + added
    file = read_code(Path(rule)) if rule and rule.endswith(".py") else None
    change = Change(settings=dict(map(_parse_setting, settings)), models=models, rule=None if file else rule)
    changed = changed_book(book, change, file)
    check_code(changed)
    return changed


def _parse_setting(text: str) -> tuple[str, Scalar | None]:
    path, equals, value = text.partition("=")
    if not equals:
        raise BookError(f"--set {text!r}: write SETTING=VALUE, as in risk.order_pct=5")
    return path, parse_value(value)
