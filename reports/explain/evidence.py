"""Explains why an order was placed, following ids from the order back to what the models were shown.

order -> approval (with its clamps) -> proposal -> consensus (with its votes) -> verdicts -> questions. The questions
contain the texts and prices and cite their ids. A log is read once for any number of orders.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import get_args

import msgspec

from quorum.reports.explain.describe import describe_vote, one_line
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached, TradeApproved, TradeProposed, Vote
from quorum.schemas.events.execution import PARTIAL_EXITS, OrderAnswer, OrderRequested, forced_by
from quorum.schemas.events.trades import TradesRecalled
from quorum.schemas.events.verdicts import InstructionPart, VerdictFailed, VerdictGiven, VerdictRequested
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
    found = explain_orders(RunDir(run_dir), (order_id,))
    if order_id not in found:
        raise ArchiveError(f"{run_dir}: no order {order_id}; order ids are in log/orders.jsonl and trades.csv")
    return found[order_id]


def explain_orders(run: RunDir, order_ids: Collection[str]) -> dict[str, Evidence]:
    """Return the evidence of several orders, by id. Ids without an order are left out."""
    return gather(run, Reasons.read(run, order_ids), order_ids)


def gather(run: RunDir, reasons: Reasons, order_ids: Iterable[str]) -> dict[str, Evidence]:
    """Return the evidence of these orders: `reasons`, plus the questions and the venue's answers."""
    orders = {id: reasons.orders[id] for id in order_ids if id in reasons.orders}
    chains = {id: reasons.chain(order) for id, order in orders.items()}
    answers = {id: reasons.answers_to(signal) for id, (_, _, signal) in chains.items()}
    causes = {answer.cause for group in answers.values() for answer in group}
    requests = run.pick("verdict-requests", causes, VerdictRequested)
    venue = _venue_events(run, orders)
    entries = {
        proposal.id: approval.id
        for approval, proposal, _ in chains.values()
        if approval and proposal and not approval.reduce_only
    }
    recalled = {entries[e.cause]: e for e in run.events("risk-decisions", TradesRecalled) if e.cause in entries}
    return {
        id: Evidence(
            order=order,
            venue=tuple(venue.get(id, ())),
            approval=chains[id][0],
            proposal=chains[id][1],
            recalled=recalled.get(order.approval),
            consensus=chains[id][2],
            verdicts=answers[id],
            requests=tuple(requests[a.cause] for a in answers[id] if a.cause in requests),
        )
        for id, order in orders.items()
    }


def _venue_events(run: RunDir, orders: Collection[str]) -> dict[str, list[OrderAnswer]]:
    found: dict[str, list[OrderAnswer]] = {}
    events: Iterator[OrderAnswer] = run.events(JOURNAL, *get_args(OrderAnswer))
    for event in events:
        if event.order in orders:
            found.setdefault(event.order, []).append(event)
    return found


class Reasons:
    """The decisions behind a set of orders, without the questions: what `trades.csv` needs for every fill."""

    def __init__(
        self,
        orders: dict[str, OrderRequested],
        approvals: dict[str, TradeApproved],
        proposals: dict[str, TradeProposed],
        signals: dict[str, Signal],
        answers: dict[str, Answer],
    ) -> None:
        self.orders = orders
        self.approvals = approvals
        self.proposals = proposals
        self.signals = signals
        self.answers = answers

    @classmethod
    def read(cls, run: RunDir, order_ids: Collection[str]) -> Reasons:
        """Read the chain behind these orders, with one pass over each topic."""
        orders = run.pick("orders", order_ids, OrderRequested)
        approvals = run.pick("risk-decisions", {o.approval for o in orders.values()}, TradeApproved)
        proposals = run.pick("proposals", {a.proposal for a in approvals.values()}, TradeProposed)
        consensuses = {p.consensus for p in proposals.values() if p.consensus}
        signals: dict[str, Signal] = run.pick("signals", consensuses, ConsensusReached, ConsensusFailed)
        verdicts = {vote.verdict for signal in signals.values() for vote in signal.votes if vote.verdict}
        answers: dict[str, Answer] = run.pick(JOURNAL, verdicts, VerdictGiven, VerdictFailed)
        return cls(orders, approvals, proposals, signals, answers)

    def chain(self, order: OrderRequested) -> tuple[TradeApproved | None, TradeProposed | None, Signal | None]:
        """Return what led to an order. From the first link that is missing from the log, all are None."""
        approval = self.approvals.get(order.approval)
        proposal = self.proposals.get(approval.proposal) if approval else None
        return approval, proposal, self.signals.get(proposal.consensus) if proposal else None

    def answers_to(self, signal: Signal | None) -> tuple[Answer, ...]:
        """Return the verdicts that a vote counted."""
        votes = signal.votes if signal else ()
        return tuple(self.answers[vote.verdict] for vote in votes if vote.verdict in self.answers)

    def why(self, order_id: str) -> str:
        """Return the reason for an order, in the words of its proposal."""
        order = self.orders.get(order_id)
        if order is None:
            return forced_by(order_id) or "the order is not in the log"
        proposal = self.chain(order)[1]
        reason = proposal.reason if proposal else "the proposal is not in the log"
        if order.exit_kind:
            return f"{order.purpose}{f' at {order.trigger_price:f}' if order.trigger_price else ''}: {reason}"
        if order.trigger_price is not None:
            return f"{order.role} at {order.trigger_price:f}, placed with the entry: {reason}"
        if order.trigger_distance is not None:
            return f"{order.role} {order.trigger_distance:f} from the entry, placed with it: {reason}"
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

    def explain_order(self, order_id: str) -> tuple[str, tuple[str, ...]]:
        """Return a line that says why an order was placed and who voted for it, and the ids of the verdicts."""
        order = self.orders.get(order_id)
        signal = self.chain(order)[2] if order else None
        votes = signal.votes if signal else ()
        role = f"{order.role}: " if order and order.role in ("entry", "exit") else ""
        words = role + self.why(order_id)
        if votes:
            words += " | " + "; ".join(self._describe_vote(vote) for vote in votes)
        return one_line(words), tuple(vote.verdict for vote in votes if vote.verdict)

    def _describe_vote(self, vote: Vote) -> str:
        answer = self.answers.get(vote.verdict)
        reasoning = shorten(answer.reasoning, SHORT_REASONING_CHARS) if isinstance(answer, VerdictGiven) else ""
        return describe_vote(vote) + (f" ({reasoning})" if reasoning else "")


def shorten(text: str, limit: int) -> str:
    """Shorten a text to one line of at most `limit` characters."""
    line = one_line(text)
    return line if len(line) <= limit else line[: limit - 1].rstrip() + "…"
