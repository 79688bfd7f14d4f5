"""Examples from a run: its questions, answered by the later price or by a teacher, and its decisions, explained."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence

import numpy as np
from msgspec.structs import replace

from quorum.connectors.models.mask import as_shown
from quorum.connectors.models.own.short_prompt import VOTES, short_prompt, shown
from quorum.market.calendar import calendars, clocks
from quorum.market.frame import BAR, Frame
from quorum.research.learning.data.examples import Kind, TrainingExample
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.decisions import ConsensusReached, TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.verdicts import (
    Action,
    PricePart,
    QuestionAsked,
    VerdictGiven,
    VerdictRequested,
    requests_of,
)
from quorum.schemas.zones import DAY_S

LATE_SHARE = 0.5
"""An outcome may be measured this share of its horizon late. After a longer gap in the data, it has none."""


def _book_of(run: RunDir) -> Book:
    if (book := run.book()).votes_on_weights:
        raise ArchiveError(
            f"{run.root}: its voters gave weights, but a trained model votes on one instrument; use another run"
        )
    return book


def opening_gaps(frames: Iterable[Frame]) -> dict[str, float]:
    """Return the next open as a multiple of each bar's close, by the bar's id."""
    gaps = {}
    last = dict[int, tuple[str, float]]()
    for frame in frames:
        for row in np.flatnonzero(frame.kind == BAR).tolist():
            index = frame.instrument.item(row)
            if index in last:
                bar_id, close = last[index]
                gaps[bar_id] = frame.values.item(row, 0) / close
            last[index] = frame.id(row), frame.values.item(row, 3)
    return gaps


def outcome_examples(
    run: RunDir, source: str, horizon_ns: int, frames: Iterable[Frame] = ()
) -> Iterator[TrainingExample | None]:
    """Yield each question with the action that would have paid after costs, or None if its outcome is unknown.

    The later price is that of the first question after the horizon, so both prices cite a market event. The
    horizon counts in trading time, so Friday's question has an outcome too. A daily question before the open has read
    the night's news, so its outcome begins at that open, which the run's market data in `frames` must have.
    """
    book = _book_of(run)
    firsts = (each for each in run.events("verdict-requests", QuestionAsked) if not each.is_second_round)
    questions = {each.question: replace(each, briefs=()).requests()[0] for each in firsts}
    clock_of = clocks(book)
    is_daily = book.features.bar_s >= DAY_S
    gaps = opening_gaps(frames) if is_daily else {}
    for instrument, calendar in zip(book.instruments, calendars(book), strict=True):
        clock = clock_of[instrument.id]
        asked = [request for request in questions.values() if request.instrument == instrument.id]
        times = [request.observed_at for request in asked]
        for request in asked:
            due = clock.after(request.observed_at, horizon_ns)
            later = bisect_left(times, due)
            if later == len(asked) or clock.age(due, times[later]) > LATE_SHARE * horizon_ns:
                yield None
                continue
            before = _price(request)
            after = _price(asked[later])
            gap = gaps.get(before.cites) if is_daily and calendar else 1.0
            if gap is None or after.observed_at <= request.observed_at:
                yield None
                continue
            return_pct = 100 * (after.close / (before.close * gap) - 1)
            cost_pct = round_trip_bps(book, instrument, before.close) / 100
            direction: Action = "BUY" if return_pct > 0 else "SELL"
            action: Action = "HOLD" if abs(return_pct) <= cost_pct else direction
            example = _example("outcome", request, action, source, (before.cites, after.cites), times[later])
            yield replace(example, return_pct=return_pct, cost_pct=cost_pct)


def teacher_examples(run: RunDir, source: str, teacher: str) -> Iterator[TrainingExample]:
    """Yield a training example for each first-round answer that the model `teacher` gave in a run, for distillation.

    Abstentions are skipped. Raises ArchiveError if the run did not ask that model.
    """
    asked = _book_of(run).asked
    if teacher not in asked:
        raise ArchiveError(f"{run.root}: did not ask {teacher!r}, only {', '.join(asked)}; name one of those")
    requests = requests_of(run.events("verdict-requests", QuestionAsked))
    for verdict in run.events(JOURNAL, VerdictGiven):
        if (
            verdict.model == teacher
            and not verdict.is_second_round
            and verdict.request_id in requests
            and (verdict.confidence or verdict.action != "HOLD")
        ):
            example = _example(
                "teacher", requests[verdict.request_id], verdict.action, source, (verdict.id,), verdict.observed_at
            )
            yield replace(example, cost_usd=float(verdict.cost_usd))


def _price(request: VerdictRequested) -> PricePart:
    return next(part for part in request.prompt if isinstance(part, PricePart))


def _example(
    kind: Kind, request: VerdictRequested, action: Action, source: str, events: Sequence[str], until: int
) -> TrainingExample:
    return TrainingExample(
        kind=kind,
        prompt=short_prompt(*shown(as_shown(request))),
        answer=VOTES[action],
        source=source,
        events=(request.origin[0], *events),
        at=request.observed_at,
        until=until,
        texts=tuple(shown(request)[1]),
        request=request,
    )


def round_trip_bps(book: Book, instrument: Instrument, price: float) -> float:
    """Return the costs and slippage of entering and leaving at a price with market orders.

    `min_fee` counts for a full order at the book's starting cash, unless its size depends on an exchange rate.
    """
    costs = book.venue.at(instrument.id)
    unit = abs(price) * float(instrument.multiplier)
    bps = costs.in_bps(instrument, price, 1) + costs.in_bps(instrument, price, -1) + 2 * book.venue.slippage_bps
    cash = 0.0 if book.conversions.get(instrument.quoted_in) else float(book.cash)
    notional = (
        float(book.risk.order_quantity or 0) * unit or cash * (book.risk.order_pct or 100 / len(book.instruments)) / 100
    )
    if not (notional and unit):
        return bps
    commission_bps = costs.taker_bps + 10_000 * float(costs.per_unit(instrument)) / unit
    return bps + 2 * max(10_000 * float(costs.min_fee) / notional - commission_bps, 0.0)


def explanation_examples(run: RunDir, source: str) -> Iterator[TrainingExample]:
    """Yield training examples that teach a model to explain a run's trading decisions.

    There is one for each proposed trade, and one for each trade that a risk limit rejected or reduced.
    """

    def example(facts: str, question: str, answer: str, *events: Event) -> TrainingExample:
        at = max(event.observed_at for event in events)
        prompt = f"{facts}\n{question}\nAnswer:"
        ids = tuple(event.id for event in events)
        return TrainingExample(
            kind="explanation", prompt=prompt, answer=f" {answer}", source=source, events=ids, at=at, until=at
        )

    proposals = {proposal.id: proposal for proposal in run.events("proposals", TradeProposed)}
    votes = run.pick("signals", {each.consensus for each in proposals.values()} - {""}, ConsensusReached)
    for proposal in proposals.values():
        vote = votes.get(proposal.consensus)
        said = f"{vote.agree} of {vote.of} models vote {vote.action} at {vote.confidence:.2f}" if vote else "no vote"
        facts = f"Mode {proposal.mode}, {said}. {_intent(proposal)}"
        yield example(facts, "Why?", proposal.reason, proposal, *filter(None, [vote]))
    for rejection in run.events("risk-decisions", TradeRejected):
        if rejection.limit and (proposed := proposals.get(rejection.proposal)):
            facts = (
                f"{_intent(proposed)} Limit {rejection.limit}: {rejection.limit_value}. Measured: {rejection.value}."
            )
            yield example(facts, "What does risk decide?", f"Rejected: {rejection.reason}", proposed, rejection)
    for approval in run.events("risk-decisions", TradeApproved):
        if approval.clamps and (proposed := proposals.get(approval.proposal)):
            clamp = approval.clamps[-1]
            facts = f"{_intent(proposed)} Size {clamp.before:.0f}. Limit {clamp.limit}: {clamp.value}."
            answer = f"Approved, but {clamp.limit} cuts the size to {clamp.after:.0f}."
            yield example(facts, "What does risk decide?", answer, proposed, approval)


def _intent(proposal: TradeProposed) -> str:
    return f"The strategy wants to be {proposal.target} at {proposal.price:.8g}."
