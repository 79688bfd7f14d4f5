"""The table in which runs are compared: two runs, a run's frictions, its voters' earnings, or a live session's gap.

Each of these has its own record for programs, and makes this table of it for people. `print_comparison_table` shows
the table in a terminal, and the macro `comparison` of parts.html on a page.
"""

from collections.abc import Sequence
from decimal import Decimal
from typing import NamedTuple


class ComparisonRow(NamedTuple):
    """A label and its figures."""

    cells: tuple[str, ...]
    amount: Decimal = Decimal(0)
    """The row's part of the total, where a page draws it as a bar."""
    evidence: Sequence[object] = ()
    """What a page lists under the table to explain the row, such as its changed orders."""
    is_detail: bool = False
    """Whether it is a part of the last row above that is no detail."""


class ComparisonTable(NamedTuple):
    """Rows under their headings, their total if they add up, and the sentences that follow."""

    headings: tuple[str, ...]
    rows: Sequence[ComparisonRow]
    total: ComparisonRow | None = None
    notes: Sequence[str] = ()
    title: str = ""
