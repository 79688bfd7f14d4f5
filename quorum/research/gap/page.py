"""Shows why live trading differed from its backtest: a table, and a page with a waterfall chart and the orders."""

from collections.abc import Iterator, Sequence
from decimal import Decimal
from itertools import accumulate
from pathlib import Path

from quorum.display.formats import NOTHING, moment, number, price, signed
from quorum.files.overwriting import output_file
from quorum.reports.pages.comparison_table import ComparisonRow, ComparisonTable
from quorum.reports.pages.figures import Waterfall, WaterfallRow
from quorum.reports.pages.run_report import write_page
from quorum.research.gap.account import Changed, CombinedFills
from quorum.research.gap.chain import Gap
from quorum.research.gap.incidents import Incident

MAX_ORDERS = 200
"""Maximum number of orders that the page lists for a step."""
MAX_INCIDENTS = 3
SMALL_CAPITAL = 100
"""Below it, the book's currency is taken to be a coin, for which two decimals are too few."""


def gap_table(gap: Gap) -> ComparisonTable:
    """Return the table that people see: the backtest's profit, each cause with its steps, and the live profit."""
    *shown, live = rows(gap)
    return ComparisonTable(("Part and step", gap.currency, "Changed orders"), shown, live, list(remarks(gap)))


def rows(gap: Gap) -> Iterator[ComparisonRow]:
    """Yield the rows of `gap_table`. Profits are rounded before they are subtracted, so the cents add up."""
    decimals = _decimals(gap)

    def row(label: str, before: Decimal, after: Decimal, orders: Sequence[Changed] = ()) -> ComparisonRow:
        amount = round(after, decimals) - round(before, decimals)
        changed = f"{len(orders):,}, from {moment(orders[0].at)}" if orders else ""
        return ComparisonRow((label, signed(amount, decimals), changed), amount, orders)

    profit = gap.backtest
    yield row("backtest", Decimal(0), profit)
    for name, part in gap.parts.items():
        if name == "data" and gap.market_events is None:
            yield ComparisonRow((name, NOTHING, "not measured"), part.amount)
            continue
        yield row(name, profit, part.steps[-1].profit)
        for step in part.steps:
            yield row(step.label, profit, step.profit, step.orders)._replace(is_detail=True)
            profit = step.profit
    yield row("live", Decimal(0), gap.live)


def headline(gap: Gap) -> str:
    """Return one sentence on how a live session's profit compares with its backtest's."""
    backtest, *parts, live = (row for row in rows(gap) if not row.is_detail)
    amount = live.amount - backtest.amount
    largest = max(parts, key=lambda row: abs(row.amount))
    if not largest.amount:
        return "Live made the same as its backtest."
    size = f"{number(abs(amount), _decimals(gap))} {gap.currency} {'less' if amount < 0 else 'more'}"
    label, figure, _ = largest.cells
    return f"Live made {size} than its backtest; the largest part is {label} ({figure})."


def remarks(gap: Gap) -> Iterator[str]:
    """Yield the caveats of a comparison between a live session and its backtest."""
    steps = [(step.label, *step.filled) for part in gap.parts.values() for step in part.steps]
    if causes := "; ".join(f"{signed(new - old, 0)} from {label}" for label, old, new in steps if new != old):
        yield f"The backtest filled {steps[0][1]:,} orders and the session {steps[-1][2]:,}: {causes}."
    yield "Each step includes its effects on later trades. In another order, the parts could differ, but not their sum."
    if found := gap.market_events:
        yield (
            f"The session missed {found.only_reference:,} of the archive's {found.shared + found.only_reference:,}"
            f" market events, saw {found.different:,} with other values, and {found.only_live:,} that are not in it."
        )
    yield from _incidents(gap)
    yield from gap.caveats


def _incidents(gap: Gap) -> Iterator[str]:
    """Yield a sentence for each kind of incident, with the longest ones."""
    for kind in dict.fromkeys(each.kind for each in gap.incidents):
        own = sorted((each for each in gap.incidents if each.kind == kind), key=lambda each: each.start - each.end)
        more = f"; and {len(own) - MAX_INCIDENTS:,} more, which --json lists" if len(own) > MAX_INCIDENTS else ""
        yield f"{kind.capitalize()}: {'; '.join(map(_incident, own[:MAX_INCIDENTS]))}{more}."


def _incident(each: Incident) -> str:
    when = f"from {moment(each.start)} to {moment(each.end)}" if each.end > each.start else f"at {moment(each.start)}"
    return f"{each.instrument} {when} {each.detail and f'({each.detail})'}".strip()


def traded(side: CombinedFills | None) -> str:
    """Describe in words how an order traded in one of two compared replays."""
    if side is None:
        return "nothing"
    paid = f"paid {price(side.cost)}"
    return f"{price(abs(side.quantity))} at {price(side.price)}, {paid}" if side.quantity else paid


def write_gap(gap: Gap, path: Path) -> None:
    """Write the HTML page that compares a live session with its backtest. It works offline.

    Raises ArchiveError if the file has something else than an earlier comparison of that session.
    """
    texts = {"headline": headline(gap), "traded": traded, "decimals": _decimals(gap)}
    path.parent.mkdir(parents=True, exist_ok=True)
    context = {"gap": gap, "table": gap_table(gap), "max_orders": MAX_ORDERS, **texts}
    with output_file(path, f"gap of {gap.book} from {gap.start}") as part:
        write_page("gap", part, [_waterfall(gap)], context)


def _waterfall(gap: Gap) -> Waterfall:
    """Return a chart that leads from the backtest's profit, cause by cause, to the live profit."""
    *causes, live = (row for row in rows(gap) if not row.is_detail)
    levels = [*accumulate(row.amount for row in causes), live.amount]
    bars = [
        WaterfallRow(list(row.cells[:2]), float(row.amount), float(level))
        for row, level in zip([*causes, live], levels, strict=True)
    ]
    return Waterfall("Profit by cause", ["Part", gap.currency], bars)


def _decimals(gap: Gap) -> int:
    return 8 if gap.capital < SMALL_CAPITAL else 2
