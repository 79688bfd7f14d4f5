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
    InstructionPart,
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
    VerdictRequested,
    asked_id,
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

    @property
    def cites(self) -> tuple[str, ...]:
        """Ids of the market events and texts that the models were shown, without duplicates."""
        parts = (part for request in self.requests for part in request.prompt)
        return tuple(dict.fromkeys(part.cites for part in parts if not isinstance(part, InstructionPart)))


def explain(run_dir: Path, order_id: str) -> Evidence:
    """Return the evidence of one order of a run. Raises ArchiveError if the run has no such order."""
    run = RunDir(run_dir)
    found = gather(run, Reasons.read(run, [order_id]), [order_id])
    if order_id not in found:
        raise ArchiveError(f"{run_dir}: no order {order_id}; order ids are in log/orders.jsonl and trades.csv")
    return found[order_id]


def gather(run: RunDir, reasons: Reasons, order_ids: Iterable[str]) -> dict[str, Evidence]:
    """Return the evidence of these orders: `reasons`, plus the questions and the venue's answers."""
    venue: dict[str, list[OrderAnswer]] = {id: [] for id in order_ids if id in reasons.orders}
    for event in run.events(JOURNAL, *get_args(OrderAnswer)):
        venue.get(event.order, []).append(event)
    verdicts = {
        id: [reasons.answers[x.verdict] for x in reasons.votes(id) if x.verdict in reasons.answers] for id in venue
    }
    asked = {asked_id(x.cause) for each in verdicts.values() for x in each}
    requests = requests_of(run.pick("verdict-requests", asked, QuestionAsked).values())
    recalled = {each.cause: each for each in run.events("risk-decisions", TradesRecalled)}
    approvals = run.pick("risk-decisions", {reasons.orders[id].approval for id in venue}, TradeApproved)
    proposals = run.pick("proposals", {each.proposal for each in approvals.values()}, TradeProposed)
    found = {}
    for id, answers in venue.items():
        approval, signal = approvals.get(reasons.orders[id].approval), reasons.chain(id)[2]
        proposal = proposals.get(approval.proposal) if approval else None
        found[id] = Evidence(
            order=reasons.orders[id],
            venue=tuple(answers),
            approval=approval,
            proposal=proposal,
            recalled=recalled.get(proposal.id) if approval and proposal and not approval.reduce_only else None,
            consensus=signal,
            verdicts=tuple(verdicts[id]),
            requests=tuple(requests[each.cause] for each in verdicts[id] if each.cause in requests),
        )
    return found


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
        signal = self.chain(order_id)[2]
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
