"""Voter earnings as a run keeps them: `earnings.json`, and a section of the report that follows from that file.

`research.earnings` computes them. The format is here because an audit rebuilds the report.
"""

import shlex
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Literal

import msgspec

from quorum.display import formats
from quorum.files.written import amending
from quorum.ledger.money import CONTEXT
from quorum.reports.measures.assumptions import FEW_DAYS
from quorum.reports.pages.comparison_table import ComparisonRow, ComparisonTable
from quorum.reports.pages.run_report import templates, without_section
from quorum.runs.atomic_folder import NewFolder
from quorum.runs.rundir import EARNINGS, REPORT
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import DivergedError

ORDER_HEADINGS = ("Placed, UTC", "Instrument", "Order", "Filled without", "Filled with", "Order id")
RULE = "the rule alone"
MIN_DAYS = 5
"""Number of days below which there are no intervals."""
_WIDE = 100
"""Bound from which an interval is shown without cents."""
_NEXT_SECTION = b'<section id="refused"'


class _Amounts(msgspec.Struct, frozen=True):
    def __post_init__(self) -> None:
        """Refuse amounts such as 1E999999999, whose digits would fill the memory. The file may come from anyone."""
        for value in msgspec.structs.astuple(self):
            if isinstance(value, Decimal) and (not value.is_finite() or value.adjusted() > CONTEXT.prec):
                raise ValueError("an amount is out of range")


class Filled(_Amounts, frozen=True):
    """An order's filled quantity and average price."""

    quantity: Decimal
    price: Decimal


class ChangedOrder(msgspec.Struct, frozen=True, kw_only=True):
    """An order that was filled differently `before` and `after` a voter joined; null where it was not filled."""

    id: str
    """Its id with the voter, if it was filled then. With all voters, that is the id in the run's log."""
    at: int
    instrument: str
    side: str
    purpose: str
    before: Filled | None
    after: Filled | None

    def cells(self) -> tuple[str, ...]:
        """Return the texts under `ORDER_HEADINGS`."""
        fills = (
            f"{formats.price(each.quantity)} at {formats.price(each.price)}" if each else formats.NOTHING
            for each in (self.before, self.after)
        )
        return formats.moment(self.at), self.instrument, f"{self.purpose}, {self.side}", *fills, self.id


class MarginalProfit(_Amounts, frozen=True, kw_only=True):
    """The change in profit when one model is added to a subset of the voters.

    The model's Shapley share of the profit is the sum of `gain / one_in` over all its steps.
    """

    silent: tuple[str, ...]
    """Voters that stay silent."""
    one_in: int
    gain: Decimal
    added: int
    removed: int
    altered: int
    """Orders with another quantity or price."""
    orders: list[ChangedOrder]
    """The first that changed. If not all are listed, added and removed orders are preferred."""

    @property
    def sentence(self) -> str:
        """The step in words."""
        return (
            f"With {', '.join(self.silent) or 'no one'} silent: {formats.signed(self.gain)}, weight 1/{self.one_in}."
            f" Filled orders: {self.added:,} added, {self.removed:,} removed, {self.altered:,} altered."
        )


class EarningsRow(_Amounts, frozen=True, kw_only=True):
    """One voter's share of a run's profit, its bill for model calls, and the difference.

    Shares are in the book's currency.
    """

    name: str
    kind: Literal["voter", "screen", "rule", "total"]
    share: Decimal
    bill_usd: Decimal
    net: Decimal | None
    """Null if there is a bill and the book is not kept in dollars."""
    interval: tuple[float, float] | None
    """95 % interval of `net`, or of `share` if that is null."""
    steps: list[MarginalProfit]
    """The largest coalition comes first."""

    @property
    def label(self) -> str:
        """The name to show."""
        return f"{self.name} (screen)" if self.kind == "screen" else self.name

    def shown(self) -> ComparisonRow:
        """Return the row of `VoterEarnings.table`."""
        bounds = self.interval or ()
        decimals = 0 if any(abs(bound) >= _WIDE for bound in bounds) else 2
        interval = " to ".join(formats.signed(bound, decimals) for bound in bounds) or formats.NOTHING
        last = formats.signed(self.steps[0].gain if self.kind == "voter" and self.steps else None)
        amounts = formats.signed(self.share), formats.number(self.bill_usd), formats.signed(self.net)
        return ComparisonRow((self.label, *amounts, interval, last), self.share, self.steps)

    def options(self, step: MarginalProfit) -> str:
        """Return the options of `quorum explain` that list all orders of a step."""
        silent = step.silent if self.kind == "voter" else ()
        return shlex.join(["--orders", self.name, *(word for name in silent for word in ("--silent", name))])


class Coalition(msgspec.Struct, frozen=True):
    """The backtest's result when only one subset of the models votes."""

    voters: tuple[str, ...]
    profit: Decimal
    stopped_early: bool


class VoterEarnings(msgspec.Struct, frozen=True, kw_only=True):
    """Each voter's share of a run's profit and its cost, as saved in `earnings.json`. `rows` add up to `total`."""

    log_sha256: str
    currency: str
    days: int
    screen: str
    unanswered: dict[str, int]
    """Questions that a model was never asked, for lack of budget or of a recording."""
    rows: list[EarningsRow]
    total: EarningsRow
    coalitions: list[Coalition]
    caveats: tuple[str, ...] = ()
    """Reasons to doubt a share even if its interval excludes zero."""

    def table(self) -> ComparisonTable:
        """Return the table that people see."""
        return ComparisonTable(
            title=f"What each voter earned, {self.currency}",
            headings=("Voter", "Share", "Bill, USD", "Net", "95 % interval", "Last to join"),
            rows=[row.shown() for row in self.rows],
            total=self.total.shown(),
            notes=list(self.notes()),
        )

    def notes(self) -> Iterator[str]:
        """Yield the notes on the voters' earnings: the conclusion, what the columns mean, and caveats."""
        yield " ".join((self._conclusion(), *self.caveats))
        yield (
            f"The run was replayed with each of the {len(self.coalitions)} combinations of its voters. Share: what a"
            " voter adds to a combination of the others, on average. Last to join: what it adds to all the others,"
            " before its bill; read this before you drop one."
        )
        if stopped := sum(each.stopped_early for each in self.coalitions):
            yield (
                f"{stopped} of {len(self.coalitions)} replays stopped trading early. The shares depend on when they"
                " stopped, and the intervals do not cover that."
            )
        if self.screen:
            yield f"{self.screen} screens the questions in every replay, so its screening has no share."
        for model, count in self.unanswered.items():
            yield f"{model} was never asked {count:,} of its questions, for lack of budget or of a recording."
        if self.total.net is None:
            yield f"Bills are in USD and shares in {self.currency}, so no bill is deducted, not even in the intervals."

    def _conclusion(self) -> str:
        if self.days < MIN_DAYS:
            return f"With fewer than {MIN_DAYS} trading days there are no intervals, and any share may be luck."
        if self.days < FEW_DAYS:
            return f"With only {self.days} trading days the intervals are too narrow, and any share may be luck."
        clear = [
            f"{row.name} {'earned' if row.interval[0] > 0 else 'lost'} money"
            for row in self.rows
            if row.kind == "voter" and row.interval and row.interval[0] * row.interval[1] > 0
        ]
        if not clear:
            return f"Every voter's interval includes zero: {self.days} trading days do not tell its result from luck."
        return f"Over {self.days} trading days, with an interval that excludes zero: {', '.join(clear)}."


def keep_earnings(earnings: VoterEarnings, run_dir: Path) -> None:
    """Write `earnings.json`, and show it in the run's report if it has one. Raises ArchiveError if that fails."""
    with amending(run_dir / REPORT), NewFolder(run_dir, (EARNINGS,)) as new:
        (new.path / EARNINGS).write_bytes(msgspec.json.format(msgspec.json.encode(earnings), indent=2) + b"\n")
        if (run_dir / REPORT).is_file():
            (new.path / REPORT).write_bytes(_with_earnings((run_dir / REPORT).read_bytes(), earnings))
        new.publish()


def with_kept_earnings(page: bytes, path: Path, log_sha256: str) -> bytes:
    """Return a report's HTML with a section on the voter earnings that are saved in the file `path`.

    Raises DivergedError if that file is invalid, or belongs to a log other than `log_sha256`.
    """
    try:
        earnings = msgspec.json.decode(path.read_bytes(), type=VoterEarnings)
        if earnings.log_sha256 != log_sha256:
            raise DivergedError(f"{path}: belongs to another run; run `quorum explain RUN --voters` again")
        return _with_earnings(page, earnings)
    except (ArithmeticError, *UNREADABLE) as error:
        raise DivergedError(
            f"{path}: not valid voter earnings ({error}); run `quorum explain RUN --voters` again"
        ) from None


def _with_earnings(page: bytes, earnings: VoterEarnings) -> bytes:
    template = templates().get_template("earnings.html")
    section = template.render(earnings=earnings, order_headings=ORDER_HEADINGS).encode()
    return without_section(page, "earnings").replace(_NEXT_SECTION, section + _NEXT_SECTION, 1)
