"""The breakers on voters that fail or disagree."""

from quorum.agents.breakers import board
from quorum.agents.desk import Desk
from quorum.agents.rollout.trials import panel_of
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import ANALYSIS, VerdictFailed, VerdictGiven


def count_verdict(desk: Desk, event: VerdictGiven | VerdictFailed) -> None:
    """Count a model's answer or failure towards the breaker on failed answers, unless it is not part of a vote."""
    is_on = desk.book.breakers.max_failed_verdicts_pct and not event.question.startswith(ANALYSIS)
    if is_on and event.model not in panel_of(desk, event.question).shadows:
        board.count_rate(desk, "failed_verdicts", is_bad=type(event) is VerdictFailed)


def count_vote(desk: Desk, result: ConsensusReached | ConsensusFailed) -> None:
    """Count a vote's result towards the breakers on model outages and on disagreement.

    A vote that fails because models disagree or abstain does not count as an outage.
    """
    reason = result.reason if isinstance(result, ConsensusFailed) else ""
    board.count_streak(desk, "model_outage", is_bad=reason == "no_quorum")
    if reason in ("", "disagreement"):
        board.count_rate(desk, "disagreement", is_bad=bool(reason))
