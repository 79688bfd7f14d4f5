"""`quorum replay RUN`: repeats a run with other settings, voters or another rule, and shows what that changes."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from msgspec.structs import replace

from quorum.archive.reader.files import Place
from quorum.books.files import named_code, require_checked
from quorum.books.overrides import assignments
from quorum.cli.backtest.compare import print_comparison
from quorum.cli.backtest.replay_summary import completed
from quorum.cli.printing import print_json, say
from quorum.connectors.store.protocol import place_of
from quorum.lake.reading.source import open_source
from quorum.replay.difference.changes import ALLOW, WhatIfChange, changed_book, without_voters
from quorum.replay.difference.comparison import PAGE, compare_runs
from quorum.replay.difference.whatif import answers_of, confirming, same_inputs
from quorum.replay.settings import BacktestOptions
from quorum.reports.pages.compare import Finished
from quorum.runs.replacing import check_replaceable
from quorum.runs.rundir import RunDir
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.errors import BookError
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.topics import BOOKS
from quorum.strategies.runtime import UntrustedError, check_code
from quorum.user_code.consent import admit


class Original(NamedTuple):
    """The run that a what-if changes."""

    folder: Path
    label: str
    archive: Place | None
    """None for the archive that the run names."""


@contextmanager
def open_original(source: str, book: str, archive: str | None, allow: list[str]) -> Iterator[Original]:
    """Yield the baseline of a what-if: the run in `source` or, for a lake, a temporary backtest of its live session.

    A live session is not used directly, because its real fills would hide the effect of the change. `book` chooses
    among the books of a lake.
    """
    with open_source(source, book, measured=False) as (folder, session):
        if session is None:
            yield Original(folder, str(folder), place_of(archive) if archive else None)
            return
        if not (archive or session.lake.is_archive):
            raise BookError(
                f"{source}: the lake of an embedded log cannot be backtested; name market data with --archive"
            )
        *_, newest = (run := RunDir(folder)).events(BOOKS, BookChanged)
        settings = book_of(newest.settings)
        place = place_of(archive or source)
        require_checked(settings, folder)
        change = WhatIfChange(settings={ALLOW + code: True for code in allow})
        settings = changed_book(settings, change)  # the lake may be a stranger's
        check_code(settings)
        with TemporaryDirectory(prefix="quorum-backtest-") as scratch:
            inputs = BacktestOptions(
                archive=place,
                start_ns=next(run.events(BOOKS, BookChanged)).observed_at,
                end_ns=session.extent.last.at + 1,
                verdicts=folder,
                repeats_verdicts=True,
                passages=folder,
                out=Path(scratch),
                report=False,
            )
            completed(settings, inputs)
            label = (
                f"a backtest of {settings.name} in {source}: newest settings, simulated fills, no operator's commands"
            )
            yield Original(inputs.out, label, place)


def what_if(
    of: Original,
    settings: list[str],
    without: list[str],
    added: list[str],
    rule: str | None,
    out: Path | None,
    as_json: bool,
    *,
    allow: list[str],
) -> None:
    """Repeat a run with a change, and print it beside the original. The new run is kept only if `out` is given."""
    run, label, archive = of
    original = Finished.read(run)
    require_checked(original.book, run)
    book = _book(original, [*settings, *(f"{ALLOW}{code}=true" for code in allow)], without, added, rule)
    with gc_paused(), TemporaryDirectory(prefix="quorum-what-if-") as scratch:
        inputs = same_inputs(original, out or Path(scratch), archive)
        check_replaceable(inputs.out, book, inputs.replayed())  # before any warning or progress bar
        completed(book, replace(inputs, report=out is not None))
        compared = compare_runs(run, inputs.out, PAGE)
        answers = answers_of(Finished.read(inputs.out))
    if as_json:
        print_json({"answers": answers, "comparison": compared})
        return
    say(f"A: {label}\nB: {out or 'the what-if; --out FOLDER keeps it'}")
    print_comparison(compared)
    for each in answers:
        say(
            f"{each.model}: recorded answers cover {each.recorded_pct:g} % of {each.questions:,} questions;"
            f" {each.computed:,} computed, {each.unanswered:,} unanswered"
        )


def _book(run: Finished, settings: list[str], without: list[str], added: list[str], rule: str | None) -> Book:
    book, voters = without_voters(run.book, without)
    file = None
    if rule and rule.endswith(".py"):
        file = named_code(Path(rule))
        admit({Path(rule): file})
    change = WhatIfChange(settings=assignments(settings), models=voters + added, rule=None if file else rule)
    try:
        changed = changed_book(book, confirming(run, change), file)
        check_code(changed)
    except UntrustedError as error:
        if error.untrusted == book.strategy.rule:
            advice = f"name your copy with --rule {error.untrusted.file}, or run `{error.untrusted.trust_command}`"
            raise BookError(f"{error.untrusted} is not trusted; {advice}") from None
        raise
    return changed
