"""The breakers on voters that fail or disagree."""

from quorum.agents.breakers import board
from quorum.agents.desk import Desk
from quorum.agents.rollout.trials import panel_of
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import ANALYSIS, VerdictFailed, VerdictGiven


def count_verdict(desk: Desk, verdict: VerdictGiven | VerdictFailed) -> None:
    """Count a model's answer or failure towards the breaker on failed verdicts."""
    if not desk.book.breakers.max_failed_verdicts_pct:
        return

    # An analysis on request is no vote, and the answer of a model on trial (one of the `shadows`) is only
    # scored. Their failures affect no trade.
    is_analysis = verdict.question.startswith(ANALYSIS)
    if is_analysis or verdict.model in panel_of(desk, verdict.question).shadows:
        return
    board.count_rate(desk, "failed_verdicts", is_bad=type(verdict) is VerdictFailed)


def count_vote(desk: Desk, result: ConsensusReached | ConsensusFailed) -> None:
    """Count a vote's result towards the breakers on model outages and on disagreement."""
    failure = result.reason if isinstance(result, ConsensusFailed) else ""
    if desk.breakers.watermark:  # a command has moved the clock past the deadline, and the answers may be behind it
        failure = ""

    # Only a lack of answers is an outage. Models that disagree or abstain are working.
    board.count_streak(desk, "model_outage", is_bad=failure == "no_quorum")

    # A vote that has failed for another reason says nothing about whether the models agree.
    if failure in ("", "disagreement"):
        board.count_rate(desk, "disagreement", is_bad=failure == "disagreement")
