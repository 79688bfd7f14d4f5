"""Explains why an order was placed, following ids from the order back to what the models were shown.

order -> approval (with its clamps) -> proposal -> consensus (with its votes) -> verdicts -> questions. The questions
contain the texts and prices and cite their ids. The proposal also leads to the strategy's target.
A log is read once for any number of orders.
"""

from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import Any, NamedTuple, get_args

import msgspec

from quorum.display.formats import price
from quorum.projection.wording.describe import describe_distance, describe_vote, one_line
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.base import Event
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.decisions import (
    ConsensusFailed,
    ConsensusReached,
    PositionWanted,
    TradeApproved,
    TradeProposed,
    Vote,
)
from quorum.schemas.events.execution import OrderAnswer, OrderRequested, forced_by, role_name
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.trades import TradesRecalled
from quorum.schemas.events.verdicts import (
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
    requests_of,
)

Answer = VerdictGiven | VerdictFailed
Signal = ConsensusReached | ConsensusFailed

SHORT_REASONING_CHARS = 160
LINKS: dict[str, tuple[type[Event], ...]] = {
    "orders": (OrderRequested,),
    "risk-decisions": (TradeApproved,),
    "proposals": (TradeProposed,),
    "signals": get_args(Signal),
    JOURNAL: get_args(Answer),
}
"""The events of a `OrderReason`, by topic."""


class OrderEvidence(msgspec.Struct, frozen=True, kw_only=True):
    """What led to an order, and how the venue answered. Parts that the decision did not need are None or empty."""

    order: OrderRequested
    venue: tuple[OrderAnswer, ...] = ()
    """Answers of the venue, in order."""
    approval: TradeApproved | None = None
    proposal: TradeProposed | None = None
    stated: TargetsStated | None = None
    """The strategy's answer that the proposal follows."""
    recalled: TradesRecalled | None = None
    consensus: Signal | None = None
    verdicts: tuple[Answer, ...] = ()
    """Verdicts in the order of the votes. A model that did not answer in time has none."""
    requests: tuple[VerdictRequested, ...] = ()
    """Questions that the verdicts answer."""


def explain(run_dir: Path, order_id: str) -> OrderEvidence:
    """Return the evidence of one order of a run. Raises ArchiveError if the run has no such order."""
    run = RunDir(run_dir)
    trail = EventTrail.read(run, [order_id])
    if not trail.orders:
        raise ArchiveError(f"{run_dir}: no order {order_id}; order ids are in log/orders.jsonl and trades.csv")
    entries = {each.proposal for each in trail.approvals if not each.reduce_only}
    requests = requests_of(trail.questions)
    return OrderEvidence(
        order=trail.orders[0],
        venue=tuple(each for each in run.events(JOURNAL, *get_args(OrderAnswer)) if each.order == order_id),
        approval=next(iter(trail.approvals), None),
        proposal=next(iter(trail.proposals), None),
        stated=next((_stated(run, each.cause) for each in trail.proposals), None),
        recalled=next((each for each in run.events("risk-decisions", TradesRecalled) if each.cause in entries), None),
        consensus=next(iter(trail.signals), None),
        verdicts=tuple(trail.answers),
        requests=tuple(requests[each.request_id] for each in trail.answers if each.request_id in requests),
    )


def _stated(run: RunDir, cause: str) -> TargetsStated | None:
    """Return the targets behind a proposal's cause. A turn to another side stands between the two."""
    id = turn.cause if (turn := run.pick("signals", [cause], PositionWanted).get(cause)) else cause
    return run.pick(JOURNAL, [id], TargetsStated).get(id)


class EventTrail(NamedTuple):
    """The logged events that led to some orders: questions, answers, signals, proposals and approvals."""

    orders: list[OrderRequested]
    approvals: Collection[TradeApproved]
    proposals: Collection[TradeProposed]
    signals: Collection[Signal]
    answers: list[Answer]
    questions: Collection[QuestionAsked]

    @classmethod
    def read(cls, run: RunDir, order_ids: Collection[str]) -> EventTrail:
        """Read the events behind these orders, back to the questions, with one pass over each topic."""

        def picked(topic: str, ids: Iterable[str]) -> list[Any]:
            wanted = dict.fromkeys(filter(None, ids))
            found = run.pick(topic, wanted, *LINKS[topic])
            return [found[id] for id in wanted if id in found]

        orders = picked("orders", order_ids)
        approvals = run.pick("risk-decisions", {each.approval for each in orders}, TradeApproved).values()
        proposals = run.pick("proposals", {each.proposal for each in approvals}, TradeProposed).values()
        signals = picked("signals", (each.consensus for each in proposals))
        answers = picked(JOURNAL, (vote.verdict for each in signals for vote in each.votes))
        questions = run.pick("verdict-requests", {each.cause for each in answers}, QuestionAsked).values()
        return cls(orders, approvals, proposals, signals, answers, questions)


class OrderReason(msgspec.Struct, frozen=True, gc=False):
    """The chain of decisions behind one order. If a step is missing from the log, it and all earlier steps are None."""

    order_id: str
    order: OrderRequested | None = None
    approval: TradeApproved | None = None
    proposal: TradeProposed | None = None
    votes: list[tuple[Vote, Answer | None]] | None = None

    @classmethod
    def of(cls, order_id: str, find: Callable[[str, str], Any]) -> OrderReason:
        """Trace an order back to its causes. `find` returns the event with a topic and an id, or None."""
        order = find("orders", order_id)
        approval = order and find("risk-decisions", order.approval)
        proposal = approval and find("proposals", approval.proposal)
        signal = find("signals", proposal.consensus) if proposal and proposal.consensus else None
        votes = [(x, find(JOURNAL, x.verdict) if x.verdict else None) for x in signal.votes] if signal else None
        return cls(order_id, order, approval, proposal, votes)

    def why(self) -> str:
        """Return the reason for the order, in the words of its proposal."""
        if (order := self.order) is None:
            return forced_by(self.order_id) or "the order is not in the log"
        reason = self.proposal.reason if self.proposal else "the proposal is not in the log"
        if order.exit_kind:
            return f"{order.purpose}{f' at {price(order.trigger_price)}' if order.trigger_price else ''}: {reason}"
        if order.trigger_price is not None and order.role != "entry":
            return f"{role_name(order.role)} at {price(order.trigger_price)}, placed with the entry: {reason}"
        if order.counts_from_fill:
            return f"{role_name(order.role)} {describe_distance(order)} from the entry, placed with it: {reason}"
        return reason

    def why_and_who(self) -> str:
        """Return one line that says why the order was placed, and who voted for it."""
        role = f"{self.order.role}: " if self.order and self.order.role in ("entry", "exit") else ""
        votes = f" | {'; '.join(_describe_vote(*each) for each in self.votes)}" if self.votes else ""
        return one_line(role + self.why() + votes)


def _describe_vote(vote: Vote, answer: Answer | None) -> str:
    reasoning = shorten(answer.reasoning, SHORT_REASONING_CHARS) if isinstance(answer, VerdictGiven) else ""
    return describe_vote(vote) + (f" ({reasoning})" if reasoning else "")


def shorten(text: str, limit: int) -> str:
    """Shorten a text to one line of at most `limit` characters."""
    line = one_line(text)
    return line if len(line) <= limit else line[: limit - 1].rstrip() + "…"
