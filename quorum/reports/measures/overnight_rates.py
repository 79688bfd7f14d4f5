"""Names the rates that a run has paid on its short positions, its loans and its perpetuals without funding data."""

from collections.abc import Iterable, Iterator

from quorum.display.formats import number
from quorum.reports.measures.assumptions import is_cost_stated
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.runs.caveat import Caveat, Remedy
from quorum.schemas.book.book import Book


def overnight_rates(book: Book, watch: TradingWatch) -> Iterator[Caveat]:
    """Yield a note for each of these costs that a run has paid, with its rate and the setting that changes it."""
    venue = book.venue
    held = [each for each in book.instruments if watch.holdings[each.id].since]
    shorted = [each for each in held if any(span.cost < 0 for span in watch.holdings[each.id].held)]
    perpetuals = [each for each in held if each.kind == "perpetual"]
    borrow_pct = [venue.at(each.id).borrow_pct_of(each) for each in shorted]
    funding_pct = [venue.at(each.id).funding_pct for each in perpetuals]

    # Where the book states the rates of a currency, the interest is theirs, and may be a net income.
    has_own_rates = any(each.debit_pct is not None for each in venue.interest.values())
    debit_pct = [] if has_own_rates else [venue.debit_pct]

    for reason, what, setting, instruments, rates in (
        ("borrowing", "Short positions", "borrow_pct", shorted, borrow_pct),
        ("interest", "Loans", "debit_pct", held, debit_pct),
        ("assumed funding", "Perpetuals without funding rates", "funding_pct", perpetuals, funding_pct),
    ):
        paid = watch.overnight.get(reason, 0.0)
        if paid > 0 and any(rates):
            rate_pct = _span(filter(None, rates))
            is_stated = all(is_cost_stated(book, each, setting) for each in instruments)
            yield Caveat.of(
                "overnight_rate",
                what + " cost {rate_pct} % a year, {paid} {currency} in all",
                Remedy("To change that rate, set {setting}", f"venue.{setting}"),
                in_brief="" if is_stated else f"{rate_pct} % a year on {what.lower()}",
                rate_pct=rate_pct,
                paid=number(paid),
                currency=book.currency,
            )


def _span(rates: Iterable[float]) -> str:
    """Return a rate, or the lowest and the highest of several."""
    ordered = sorted(rates)
    return f"{ordered[0]:g}" if ordered[0] == ordered[-1] else f"{ordered[0]:g} to {ordered[-1]:g}"
