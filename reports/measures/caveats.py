"""What to know before quoting a run's figures, as sentences for the console, the summary and the report."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from quorum import formats
from quorum.agents.strategy.rule import NOT_AMENDED
from quorum.reports.measures.decisions import QuestionRecord
from quorum.reports.measures.marks import Marks
from quorum.reports.measures.standstill import TradingWatch
from quorum.reports.measures.untraded import why_untraded
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.book.model import model_of

NO_MARGIN_CALL = "no margin call is simulated; a broker would have closed the position earlier"
WARM_UP_SHARE = 0.05
"""Share of a run from which a rule's warm-up distorts its figures."""
CREDIT_SHARE = 0.01
"""Share of the starting cash below which a negative balance is fees and slippage of a full-size order, not a loan."""


def of_trading(
    book: Book, watch: TradingWatch, orders: int, questions: QuestionRecord | None, span: tuple[int, int]
) -> Iterator[str]:
    """Yield why a run traded nothing, stopped early, or did not follow its rule. `span` is in ns."""
    start, end = span
    stop, at = watch.stop(start, end), watch.stopped_at(start, end)
    if not watch.has_traded:
        yield why_untraded(book, watch, orders, questions, end - start)
    elif stop is not None and at is not None:
        idle = f" It was idle for the last {_span(end - at)} of {_span(end - start)}." if at < end else ""
        yield f"The book stopped trading at {stop.at[:16].replace('T', ' ')} UTC: {stop.why}.{idle}"
    yield from watch.derivatives.caveats(book, end)
    if not isinstance(book.strategy.rule, str):
        yield from _of_own_rule(book, watch, start, end)
    yield from _of_execution(book)
    yield from _of_trained(book, start)
    if book.lessons.avoid:
        yield "If lessons.avoid was learned from trades of this period, the result is too good; judge it on later data."
    if book.accounts:
        yield "The limits under `accounts` are not simulated. Live, the executor rejects every entry beyond them."


def of_intervals(book: Book) -> Iterator[str]:
    """Yield a warning if scheduled questions are skipped, or if some midnights have no mark of equity."""
    every_min, deadline_s = book.analysts.every_min, book.analysts.deadline_s
    if book.asked and deadline_s > 60 * every_min:
        yield (
            f"analysts.deadline_s {deadline_s} is longer than every_min, and a question waits for the last one's"
            f" deadline, so models are asked only every {-(-deadline_s // (60 * every_min)) * every_min} minutes;"
            f" use at most {60 * every_min}."
        )
    if NS_PER_DAY % (book.mark_every_min * NS_PER_MIN):
        yield (
            f"mark_every_min {book.mark_every_min} does not divide a day, which distorts daily returns and the Sharpe"
            " ratio; use a divisor of 1440."
        )


def _of_execution(book: Book) -> Iterator[str]:
    """Yield what the simulation of the book's execution style assumes."""
    if book.execution.rests:
        yield (
            "Limit entries were last in the queue: they filled only when the price went through them, never at a touch."
            " On bars, an order fills only if it rests through a bar's close, and the spread is unknown."
        )
    if book.execution.style == "twap":
        yield "Simulated orders do not move the market, so this run shows the delay of a TWAP, but not what it saves."
    if book.execution.route:
        yield "Routing compared last prices and fees, not spreads, and assumed enough cash at every venue."


def _of_trained(book: Book, start: int) -> Iterator[str]:
    """Yield a warning for each voter that was trained on data from after the run's start."""
    for name in book.asked:
        weights = book.models[name].weights
        if weights and weights.trained and start <= weights.trained.data_until:
            yield (
                f"The model {name!r} was trained on data until {formats.moment(weights.trained.data_until)} UTC, so"
                " this run looks ahead and its result is too good; judge the model on later data."
            )


def _of_own_rule(book: Book, watch: TradingWatch, start: int, end: int) -> Iterator[str]:
    """Yield where a run differs from what its rule asked for."""
    if watch.answered_at - start > WARM_UP_SHARE * (end - start):
        yield (
            f"The rule warmed up until {formats.moment(watch.answered_at)} UTC, for {_span(watch.answered_at - start)}"
            " that count in all figures, buy and hold included."
        )
    if watch.expired:
        yield (
            f"Entries that expired: {watch.expired:,}, of which {watch.expired_in_part:,} left a smaller position than"
            " the rule wanted; see venue.max_volume_pct, risk.max_price_age_s and strategy.limit_expiry_s."
        )
    if watch.expired_in_part and book.venue.max_volume_pct is not None:
        yield (
            f"The book fills at most {book.venue.max_volume_pct:g} % of a bar's volume. If the data counts ticks"
            " instead of units, as MetaTrader's does, positions are far too small; set venue.max_volume_pct to null."
        )
    if watch.not_shorted:
        yield (
            f"Short positions that the rule wanted and the book did not take: {watch.not_shorted:,}. To allow them, set"
            " `shortable: true` in `instruments`."
        )
    if watch.capped:
        yield f"Entries that risk.max_position_pct kept smaller than the rule wanted: {watch.capped:,}."
    if watch.missed:
        yield (
            f"Entries canceled for free because the price had passed their stop or target: {watch.missed:,}. A real"
            " venue may have filled them, so the result may be too good; use venue.latency_ms: 0, or finer data."
        )
    if watch.crowded_out:
        yield (
            f"Entries that risk.max_exposure_pct kept smaller than the rule wanted: {watch.crowded_out:,}. A position"
            " counts against it until its exit has filled, and of simultaneous entries the earlier in `instruments` is"
            " served first."
        )
    if watch.was_not_amended:
        yield NOT_AMENDED
    if (model := model_of(book)) and model.files:
        yield (
            f"This result means something only if each prediction of {', '.join(map(str, model.files))} was learned"
            " from earlier data. A replay cannot check that."
        )


def cold_start(book: Book, start: int, facts: Mapping[str, object]) -> Iterator[str]:
    """Yield a warning if the run skips earlier rows of its archive, because its averages then start cold."""
    if facts.get("is_cut_off"):
        count = f" {book.features.ema_slow:,}" if isinstance(book.strategy.rule, str) else ""
        yield (
            f"The averages start at {formats.moment(start)} UTC, without the archive's earlier bars: the first"
            f"{count} bars only warm them up."
        )


def of_lake(facts: Mapping[str, object]) -> Iterator[str]:
    """Yield how a replay of a lake differs from the live session, and which records both left out."""
    if facts.get("has_session"):
        yield (
            "The lake contains this book's live session, which read its inputs as they arrived and by its own clock, so"
            " some decisions differ; --engine journal replays the session's own inputs."
        )
    if isinstance(difference := facts.get("live"), str):
        yield difference
    counts = facts.get("refused")
    if isinstance(counts, dict):
        listed = ", ".join(f"{count:,} {reason.replace('_', ' ')}" for reason, count in counts.items())
        yield f"Lake records left out because the live system refuses them: {listed}."


def final_debt(equity: float, currency: str) -> Iterator[str]:
    """Yield what the account owes at the end, if anything."""
    if equity < 0:
        yield f"The account owes {-equity:,.2f} {currency}: its equity ended below zero; {NO_MARGIN_CALL}."


def debt_caveats(marks: Marks, currency: str, *, has_margin: bool = False) -> Iterator[str]:
    """Yield what the account owes at the end, or owed during the run. Contracts on margin are no loan."""
    lowest, least = int(marks.equity.argmin()), int(marks.cash.argmin())
    owed, lent = -float(marks.equity[lowest]), -float(marks.cash[least])
    if marks.equity[-1] < 0:
        yield from final_debt(float(marks.equity[-1]), currency)
    elif owed > 0:
        at = formats.moment(int(marks.times[lowest]))
        yield f"The account owed {owed:,.2f} {currency} at {at} UTC: its equity was below zero; {NO_MARGIN_CALL}."
    elif not has_margin and lent > CREDIT_SHARE * marks.equity[0]:
        at = formats.moment(int(marks.times[least]))
        yield f"The account owed its broker {lent:,.2f} {currency} at {at} UTC, and paid no interest on it."


def _span(ns: int) -> str:
    return formats.span(ns).replace(formats.NARROW, " ")
