"""Caveats on how a run's trading went: not at all, not to its end, not as wanted, or into debt."""

from collections.abc import Iterator

from quorum.display import formats
from quorum.reports.measures.caveats.fills import of_execution
from quorum.reports.measures.caveats.voters import of_trained, of_web_search
from quorum.reports.measures.decisions import QuestionRecord
from quorum.reports.measures.equity_marks import Marks
from quorum.reports.measures.no_trade import why_untraded
from quorum.reports.measures.trading_days import TradingDays
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.reports.measures.venue_actions import forced_closes, unfunded
from quorum.runs.caveat import Caveat
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book

PAST_THE_MARGIN = "the price moved further than the margin covered before the positions could be closed"


def of_trading(
    book: Book,
    watch: TradingWatch,
    orders: int,
    questions: QuestionRecord | None,
    span: tuple[int, int],
    *,
    is_simulated: bool,
) -> Iterator[Caveat]:
    """Yield why a run traded nothing, stopped early, or did not follow its rule. `span` is in ns."""
    start, end = span
    stop = watch.halts.stop(start, end)
    at = watch.halts.stopped_at(start, end)
    if not watch.halts.has_traded:
        why, remedy = why_untraded(book, watch, orders, questions, span)
        yield Caveat.of("no_trade", "No trade was made: {why}", remedy, why=why)
    elif stop is not None and at is not None:
        idle = f". It was idle for the last {_span(end - at)} of {_span(end - start)}" if at < end else ""
        when = stop.at[:16].replace("T", " ")
        yield Caveat.of("stopped", "The book stopped trading at {at} UTC: {why}" + idle, at=when, why=stop.why)
    yield from forced_closes(watch, book.currency)
    yield from unfunded(book, watch, end)
    yield from watch.shortfalls.caveats(book, has_traded=watch.halts.has_traded)
    if is_simulated and watch.halts.has_traded:
        yield from of_execution(book)
    yield from of_trained(book, start)
    yield from of_web_search(book)
    if book.strategy.rule == "external":
        yield Caveat(
            "external_targets",
            "The targets are those that another program has recorded, so they could not react to this run's fills",
        )
    if book.lessons.avoid:
        yield Caveat.of(
            "lessons",
            "If lessons.avoid was learned from trades of this period, the result is too good",
            "judge it on later data",
        )
    if book.accounts and is_simulated:
        yield Caveat(
            "differs_live",
            "The limits under `accounts` are not simulated. Live, the executor rejects every entry beyond them",
        )


def debt_caveats(marks: Marks, days: TradingDays, currency: str) -> Iterator[Caveat]:
    """Yield what the account owes at the end, or owed during the run."""
    lowest = int(marks.equity.argmin())
    owed = -float(marks.equity[lowest])
    if marks.equity[-1] < 0:
        finding = "The account owes {owed:,.2f} {currency}: its equity ended below zero, because " + PAST_THE_MARGIN
        yield Caveat.of("debt", finding, owed=-float(marks.equity[-1]), currency=currency)
    elif owed > 0:
        day = formats.day(days.date_of(marks.times, lowest) * NS_PER_DAY)
        finding = (
            "The account owed {owed:,.2f} {currency} on {day}: its equity was below zero, because " + PAST_THE_MARGIN
        )
        yield Caveat.of("debt", finding, owed=owed, currency=currency, day=day)


def _span(ns: int) -> str:
    return formats.span(ns).replace(formats.NARROW, " ")
