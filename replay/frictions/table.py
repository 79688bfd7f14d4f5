"""The table that leads from a run's frictionless return to its real return, one friction per row.

Each return is rounded first, and a change is the difference of two of them. So the rows add up at any precision.
"""

from collections.abc import Collection, Iterator
from decimal import Decimal

from msgspec import Struct

from quorum.archive.reader.files import Place
from quorum.display.formats import signed
from quorum.ledger.money import divide, multiply, subtract
from quorum.replay.difference.changes import WhatIfChange, changed_book
from quorum.replay.difference.rerun import OnProgress, RerunInputs, check_reproduced, rerun_steps, same_sources
from quorum.replay.frictions.replays import Answers, FrictionRerun
from quorum.replay.frictions.steps import FRICTIONS, Friction, FrictionSetup, chain_to, votes_are_strategy
from quorum.reports.pages.compare import Finished
from quorum.reports.pages.comparison_table import ComparisonRow, ComparisonTable
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError, QuorumError

DECIMALS = 6
SHOWN_DECIMALS = 2


class FrictionRow(Struct, frozen=True):
    """The change that one friction causes and the result after it, in percent of starting cash and in the book's
    currency.
    """

    step: str
    change_pct: Decimal
    return_pct: Decimal
    change: Decimal
    profit: Decimal
    cells: tuple[str, ...]
    """The row as it is displayed."""


class Frictions(Struct, frozen=True):
    """A run's frictionless result, followed by the effect of each friction.

    The `rows` add up to `total`, the real result.
    """

    headings: tuple[str, ...]
    rows: list[FrictionRow]
    total: FrictionRow
    notes: list[str]

    def table(self) -> ComparisonTable:
        """Return the table that people see."""
        *rows, total = (ComparisonRow(row.cells) for row in (*self.rows, self.total))
        return ComparisonTable(self.headings, rows, total, self.notes, "From the idea to reality")


def frictions_of(
    run: Finished,
    archive: Place | None = None,
    named: Collection[Code] = (),
    on_progress: OnProgress = lambda _done, _all: None,
) -> Frictions:
    """Replay a run as it was, and once more for each friction that it has, and return what each took or added.

    `archive` replaces the run's own. `named` is code that may run although its digest is not trusted. Raises
    DivergedError if the run cannot be reproduced, and QuorumError if an input is missing or a replay fails.
    """
    inputs = RerunInputs(changed_book(run.book, WhatIfChange(), named=named), same_sources(run, archive))
    answers: Answers = {}
    real = FrictionRerun(inputs, FrictionSetup(inputs.book), answers, is_original=True)
    check_reproduced(run, real.fills, real.profit, real.unanswered.total())

    def replay(without: Friction, setup: FrictionSetup) -> FrictionRerun:
        try:
            return FrictionRerun(inputs, setup, answers)
        except QuorumError as error:
            raise BookError(f"{run.folder}: the replay without {without.label.lower()} fails: {error}") from None

    cash = run.book.cash
    rows = []
    unanswered = 0
    idea = real
    for friction, before, after in rerun_steps(FRICTIONS, chain_to(real.met()), real, replay, on_progress):
        applies = before is not after
        rows.append(_row(friction.name, friction.label, before.profit, after.profit, cash, applies=applies))
        if applies:
            unanswered = max(unanswered, before.unanswered.total())
        idea = before
    return Frictions(
        headings=("Step", "Change, %", "Return, %", f"Change, {run.book.currency}"),
        rows=[_row("idea", "Without frictions", Decimal(0), idea.profit, cash), *reversed(rows)],
        total=_row("run", "The run", Decimal(0), real.profit, cash),
        notes=list(_notes(run.book, idea, unanswered)),
    )


def _row(step: str, label: str, before: Decimal, after: Decimal, cash: Decimal, *, applies: bool = True) -> FrictionRow:
    """Return the row that leads from one profit to another."""

    def in_percent(decimals: int) -> tuple[Decimal, Decimal]:
        # Through a float, so that a tie is rounded as in the run's summary.
        first, last = (Decimal(f"{float(divide(multiply(x, 100), cash)):z.{decimals}f}") for x in (before, after))
        return subtract(last, first), last

    change = subtract(after, before)
    points, reached = in_percent(SHOWN_DECIMALS)
    figures = map(signed, (points, reached, change) if applies else (None, reached, None))
    return FrictionRow(step, *in_percent(DECIMALS), change, after, (label, *figures))


def _notes(book: Book, idea: FrictionRerun, unanswered: int) -> Iterator[str]:
    yield (
        "Without frictions, the strategy trades for free at the close that gave its signal, with its own sizes and"
        " stops. Each row adds one friction to those above it, and includes compounding and changed trades; in another"
        " order, the same total would be split differently."
    )
    if votes_are_strategy(book):
        yield "The vote is this book's whole strategy, so every row has the run's answers, at their recorded times."
    if unanswered:
        yield (
            f"With fewer frictions, the book asks up to {unanswered:,} questions that the run did not ask. They have no"
            " recorded answer, so those models do not vote on them."
        )
    if book.strategy.rule == "external":
        yield "Every row has the run's recorded targets; their program could not react to other fills."
    if book.risk.code:
        yield f"The limits include all checks and breakers of {book.risk.code.file}."
    if idea.waited:
        yield (
            f"Even without frictions, {idea.waited:,} of the market orders took the next price, because no bar had just"
            " closed; that wait is not counted as delay."
        )
    if idea.was_short:
        yield "A short keeps its quantity until the strategy changes it; `signal * returns` resizes it at each bar."
