"""Examples that explain a run's decisions in the log's own words: why a trade was proposed, cut or rejected."""

from __future__ import annotations

from collections.abc import Iterator

from quorum.research.learning.data.examples import Example
from quorum.schemas.base import Event
from quorum.schemas.events.decisions import ConsensusReached, TradeApproved, TradeProposed, TradeRejected
from quorum.storage.rundir import RunDir


def explanation_examples(run: RunDir, source: str) -> Iterator[Example]:
    """Yield an example for each proposal, and for each decision in which risk rejected or reduced one."""

    def example(facts: str, question: str, answer: str, *events: Event) -> Example:
        at = max(event.observed_at for event in events)
        prompt, ids = f"{facts}\n{question}\nAnswer:", tuple(event.id for event in events)
        return Example(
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
