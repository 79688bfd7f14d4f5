"""Explains why an order was placed, following ids from the order back to what the models were shown.

order -> approval (with its clamps) -> proposal -> consensus (with its votes) -> verdicts -> questions. The questions
contain the texts and prices and cite their ids. A log is read once for any number of orders.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from decimal import Decimal
from pathlib import Path
from typing import NamedTuple, get_args

import msgspec

from quorum.reports.explain.describe import describe_vote, one_line
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, TradeApproved, TradeProposed, Vote
from quorum.schemas.events.execution import PARTIAL_EXITS, OrderAnswer, OrderRequested, Side, forced_by
from quorum.schemas.events.trades import TradesRecalled
from quorum.schemas.events.verdicts import (
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
    requests_of,
)
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import RunDir

Answer = VerdictGiven | VerdictFailed
Signal = ConsensusReached | ConsensusFailed

SHORT_REASONING_CHARS = 160


class Evidence(msgspec.Struct, frozen=True, kw_only=True):
    """What led to an order, and how the venue answered. Parts that the decision did not need are None or empty."""

    order: OrderRequested
    venue: tuple[OrderAnswer, ...] = ()
    """Answers of the venue, in order."""
    approval: TradeApproved | None = None
    proposal: TradeProposed | None = None
    recalled: TradesRecalled | None = None
    consensus: Signal | None = None
    verdicts: tuple[Answer, ...] = ()
    """Verdicts in the order of the votes. A model that did not answer in time has none."""
    requests: tuple[VerdictRequested, ...] = ()
    """Questions that the verdicts answer."""


def explain(run_dir: Path, order_id: str) -> Evidence:
    """Return the evidence of one order of a run. Raises ArchiveError if the run has no such order."""
    run = RunDir(run_dir)
    trail = Reasons.read(run, [order_id]).trail(run, [order_id])
    if not trail.orders:
        raise ArchiveError(f"{run_dir}: no order {order_id}; order ids are in log/orders.jsonl and trades.csv")
    entries, requests = (
        {each.proposal for each in trail.approvals if not each.reduce_only},
        requests_of(trail.questions),
    )
    return Evidence(
        order=trail.orders[0],
        venue=tuple(each for each in run.events(JOURNAL, *get_args(OrderAnswer)) if each.order == order_id),
        approval=next(iter(trail.approvals), None),
        proposal=next(iter(trail.proposals), None),
        recalled=next((each for each in run.events("risk-decisions", TradesRecalled) if each.cause in entries), None),
        consensus=next(iter(trail.signals), None),
        verdicts=tuple(trail.answers),
        requests=tuple(requests[each.request_id] for each in trail.answers if each.request_id in requests),
    )


class Approval(msgspec.Struct, frozen=True, gc=False):
    """What is needed of a `TradeApproved` for every fill. The whole event takes four times the memory."""

    id: str
    seq: int
    instrument: str
    proposal: str
    side: Side
    price: Decimal


class Proposal(msgspec.Struct, frozen=True, gc=False):
    """The same of a `TradeProposed`."""

    id: str
    observed_at: int
    instrument: str
    reason: str = ""
    consensus: str = ""


class Trail(NamedTuple):
    """The whole events behind some orders."""

    orders: list[OrderRequested]
    approvals: Collection[TradeApproved]
    proposals: Collection[TradeProposed]
    signals: Collection[Signal]
    answers: list[Answer]
    questions: Collection[QuestionAsked]


class Reasons(NamedTuple):
    """The decisions behind a set of orders, by id, without the questions: what `trades.csv` needs for every fill."""

    orders: dict[str, OrderRequested]
    approvals: dict[str, Approval]
    proposals: dict[str, Proposal]
    signals: dict[str, Signal]
    answers: dict[str, Answer]

    @classmethod
    def read(cls, run: RunDir, order_ids: Collection[str]) -> Reasons:
        """Read the chain behind these orders, with one pass over each topic."""
        orders = run.pick("orders", order_ids, OrderRequested)
        approvals = run.pick_as("risk-decisions", {o.approval for o in orders.values()}, [TradeApproved], Approval)
        proposals = run.pick_as("proposals", {a.proposal for a in approvals.values()}, [TradeProposed], Proposal)
        consensuses = {p.consensus for p in proposals.values() if p.consensus}
        signals: dict[str, Signal] = run.pick("signals", consensuses, ConsensusReached, ConsensusFailed)
        verdicts = {vote.verdict for signal in signals.values() for vote in signal.votes if vote.verdict}
        answers: dict[str, Answer] = run.pick(JOURNAL, verdicts, VerdictGiven, VerdictFailed)
        return cls(orders, approvals, proposals, signals, answers)

    def trail(self, run: RunDir, order_ids: Iterable[str]) -> Trail:
        """Read the whole events behind some of the orders, back to the questions."""
        orders = [self.orders[id] for id in dict.fromkeys(order_ids) if id in self.orders]
        files = RunDir(run.root, is_trusted=True)  # only they are sure to have the checks
        approvals = files.pick("risk-decisions", {each.approval for each in orders}, TradeApproved).values()
        proposals = run.pick("proposals", {each.proposal for each in approvals}, TradeProposed).values()
        signals = {x.consensus: self.signals[x.consensus] for x in proposals if x.consensus in self.signals}.values()
        answers = [found for each in signals for vote in each.votes if (found := self.answers.get(vote.verdict))]
        questions = run.pick("verdict-requests", {each.cause for each in answers}, QuestionAsked).values()
        return Trail(orders, approvals, proposals, signals, answers, questions)

    def chain(self, order_id: str) -> tuple[Approval | None, Proposal | None, Signal | None]:
        """Return what led to an order. From the first link that is missing from the log, all are None."""
        approval = self.approvals.get(self.orders[order_id].approval) if order_id in self.orders else None
        proposal = self.proposals.get(approval.proposal) if approval else None
        return approval, proposal, self.signals.get(proposal.consensus) if proposal else None

    def why(self, order_id: str) -> str:
        """Return the reason for an order, in the words of its proposal."""
        order = self.orders.get(order_id)
        if order is None:
            return forced_by(order_id) or "the order is not in the log"
        proposal = self.chain(order_id)[1]
        reason = proposal.reason if proposal else "the proposal is not in the log"
        if order.exit_kind:
            return f"{order.purpose}{f' at {order.trigger_price:f}' if order.trigger_price else ''}: {reason}"
        if order.trigger_price is not None and order.role != "entry":
            return f"{order.role} at {order.trigger_price:f}, placed with the entry: {reason}"
        if order.counts_from_fill:
            distance = f"{order.trigger_pct:f} %" if order.trigger_pct else f"{order.trigger_distance:f}"
            return f"{order.role} {distance} from the entry, placed with it: {reason}"
        return reason

    def why_closed(self, exits: tuple[str, ...]) -> str:
        """Return the reason for a position's first full exit, after the kinds of the partial exits before it."""
        reasons: list[str] = []
        for order_id in exits:
            order = self.orders.get(order_id)
            if order is None or order.exit_kind not in PARTIAL_EXITS:
                reasons.append(self.why(order_id))
                break
            reasons.append(order.purpose)
        return ", then ".join(dict.fromkeys(reasons))

    def votes(self, order_id: str) -> tuple[Vote, ...]:
        """Return the votes behind an order."""
        signal = self.chain(order_id)[2] if self.signals else None
        return signal.votes if signal else ()

    def why_and_who(self, order_id: str) -> str:
        """Return one line that says why an order was placed, and who voted for it."""
        order, votes = self.orders.get(order_id), "; ".join(map(self._describe_vote, self.votes(order_id)))
        role = f"{order.role}: " if order and order.role in ("entry", "exit") else ""
        return one_line(role + self.why(order_id) + (f" | {votes}" if votes else ""))

    def _describe_vote(self, vote: Vote) -> str:
        answer = self.answers.get(vote.verdict)
        reasoning = shorten(answer.reasoning, SHORT_REASONING_CHARS) if isinstance(answer, VerdictGiven) else ""
        return describe_vote(vote) + (f" ({reasoning})" if reasoning else "")


def shorten(text: str, limit: int) -> str:
    """Shorten a text to one line of at most `limit` characters."""
    line = one_line(text)
    return line if len(line) <= limit else line[: limit - 1].rstrip() + "…"
