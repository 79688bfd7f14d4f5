"""`quorum replay RUN`: repeats a run with other settings, voters or another rule, and shows what that changes."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from quorum.cli.backtest.compare import print_comparison
from quorum.cli.backtest.replay_summary import completed
from quorum.cli.printing import print_json, say
from quorum.connectors.files.consent import admit
from quorum.connectors.store.protocol import place_of
from quorum.replay.difference.changes import Change, changed_book, without_voters
from quorum.replay.difference.comparison import PAGE, compare_runs
from quorum.replay.difference.whatif import answers_of, same_inputs
from quorum.reports.pages.compare import Finished
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.storage.book.files import named_code, require_checked
from quorum.storage.book.overrides import assignments
from quorum.strategies.runtime import UntrustedError, check_code


def what_if(
    run: Path,
    settings: list[str],
    without: list[str],
    added: list[str],
    rule: str | None,
    archive: str | None,
    out: Path | None,
    as_json: bool,
    *,
    force: bool,
) -> None:
    """Repeat a run with a change, and print it beside the original. The new run is kept only if `out` is given."""
    original = Finished.read(run)
    require_checked(original.book, run)
    book = _book(original.book, settings, without, added, rule)
    with gc_paused(), TemporaryDirectory(prefix="quorum-what-if-") as scratch:
        inputs = same_inputs(original, out or Path(scratch), place_of(archive) if archive else None)
        if not force:
            inputs.check_replaceable(book)
        completed(book, replace(inputs, report=out is not None))
        compared, answers = compare_runs(run, inputs.out, PAGE), answers_of(Finished.read(inputs.out))
    if as_json:
        print_json({"answers": answers, "comparison": compared})
        return
    say(f"A: {run}\nB: {out or 'the what-if; --out FOLDER keeps it'}")
    print_comparison(compared)
    for each in answers:
        say(
            f"{each.model}: recorded answers cover {each.recorded_pct:g} % of {each.questions:,} questions;"
            f" {each.computed:,} computed, {each.unanswered:,} unanswered"
        )


def _book(book: Book, settings: list[str], without: list[str], added: list[str], rule: str | None) -> Book:

    book, voters = without_voters(book, without)
    file = None
    if rule and rule.endswith(".py"):
        file = named_code(Path(rule))
        admit({Path(rule): file})
    change = Change(settings=assignments(settings), models=voters + added, rule=None if file else rule)
    try:
        changed = changed_book(book, change, file)
        check_code(changed)
    except UntrustedError as error:
        if error.code == book.strategy.rule:
            advice = f"name your copy with --rule {error.code.file}, or run `quorum strategy trust FILE`"
            raise BookError(f"{error.code} is not trusted; {advice}") from None
        raise
    return changed
