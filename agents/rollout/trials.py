"""Moves models on trial (candidates) through their stages, and decides who votes on a question.

A candidate goes from `shadow`, where it is only scored, to a vote on a `share` of the questions, to a `full` vote. It
votes in place of another model (its incumbent), so the number of voters never changes. Whichever of the two does not
vote is still asked: they are compared on the same questions, and a demotion gives the vote back at once.
"""

from collections.abc import Container, Iterator
from hashlib import sha256
from typing import NamedTuple

from quorum.agents.desk import Desk
from quorum.agents.policy.ways_of_asking import version_of, way_of_asking
from quorum.agents.state.rollout import RolloutState, Trial
from quorum.agents.state.snapshot import NEVER
from quorum.agents.state.track_record import why_not_promotable
from quorum.schemas.alerts.catalog import Problem
from quorum.schemas.book.book import Book
from quorum.schemas.events.rollout import (
    VOTING,
    DemotionRequested,
    ModelStageChanged,
    PromotionRequested,
    Stage,
)

NEXT_STAGE: dict[Stage, Stage] = {"shadow": "share", "share": "full"}


class Panel(NamedTuple):
    """The models that are asked one question: those that vote, and those whose answers are only scored."""

    voters: tuple[str, ...]
    """These models vote. They are in the order of `analysts.models`."""
    asked: tuple[str, ...]
    """These models are asked, apart from the screening model."""
    shadows: tuple[str, ...] = ()
    """The answers of these models are scored, but are no votes."""


def _candidate_to_original_voter(desk: Desk) -> dict[str, str]:
    """Map each model on trial to the voter that it would replace, in the order of the settings."""
    return {candidate.model: candidate.replaces for candidate in desk.book.rollout.candidates}


def ensure_trials(desk: Desk) -> dict[str, Trial]:
    """Start a trial for each candidate model in the settings that has none yet, and return all trials by model."""
    trials = desk.rollout.trials
    candidates = desk.cached(_candidate_to_original_voter).keys()
    new_candidates = [model for model in candidates if model not in trials]
    if new_candidates:
        trials |= {model: Trial(version=version_of(desk.book, model)) for model in new_candidates}
        _restart_outdated_comparisons(desk)
    return trials


def on_settings(desk: Desk, old_book: Book) -> Iterator[ModelStageChanged]:
    """Start, end or restart the trials of new models after a change of settings, and yield the changes of stage."""
    book = desk.book
    trials = ensure_trials(desk)
    old_candidates = [candidate.model for candidate in old_book.rollout.candidates]

    for model, trial in list(trials.items()):
        # A round cannot be scored once one of its instruments has left the book.
        trial.open_rounds = [
            open_round
            for open_round in trial.open_rounds
            if all(question.instrument in desk.instruments for question in open_round.questions.values())
        ]

        is_still_candidate = model in desk.cached(_candidate_to_original_voter)
        if not is_still_candidate:
            yield change_stage(desk, model, "removed", "it is no longer among rollout.candidates")
            del trials[model]
        elif model not in old_candidates:
            yield change_stage(desk, model, "shadow", "it was added to the book")
        elif _trial_settings(old_book, model) != _trial_settings(book, model):
            trials[model] = Trial(version=version_of(book, model))
            reason = "the model, the model that it replaces, its prompt or the horizon has changed"
            yield change_stage(desk, model, "shadow", reason)
        else:
            # An incumbent with another prompt or other settings counts as a new one, so the comparison restarts below.
            incumbent = incumbent_of(desk, model)
            if way_of_asking(old_book, incumbent) != way_of_asking(book, incumbent):
                trial.compared_with = ""

    _restart_outdated_comparisons(desk)
    schedule_next_scoring(desk.rollout)


def _trial_settings(book: Book, model: str) -> tuple[object, ...]:
    """Return the settings behind a trial model's track record, such as its prompt. A change discards the record."""
    replaced = next(candidate.replaces for candidate in book.rollout.candidates if candidate.model == model)
    return way_of_asking(book, model), replaced


def incumbent_of(desk: Desk, candidate: str) -> str:
    """Return the model that a model on trial must beat: the one that now has the vote which it would take over."""
    candidate_to_original_voter = desk.cached(_candidate_to_original_voter)
    original_voter = candidate_to_original_voter[candidate]

    # Candidates that come earlier in the settings may already have won that vote. The last of them has it.
    incumbent = original_voter
    for other, replaced in candidate_to_original_voter.items():
        if other == candidate:
            break
        if replaced == original_voter and desk.rollout.trials[other].stage == "full":
            incumbent = other
    return incumbent


def successor_of(book: Book, candidate: str, with_full_vote: Container[str]) -> str:
    """Return the newer trial model that has fully taken over this trial model's vote, or an empty string."""
    candidate_to_original_voter = {other.model: other.replaces for other in book.rollout.candidates}
    # Of several candidates for one vote, the last in the settings has priority.
    for other, replaced in reversed(candidate_to_original_voter.items()):
        if other == candidate:
            break
        if replaced == candidate_to_original_voter[candidate] and other in with_full_vote:
            return other
    return ""


def _restart_outdated_comparisons(desk: Desk) -> None:
    """Reset the lead of each trial model whose incumbent has changed. A lead over one says nothing about another."""
    for candidate in desk.cached(_candidate_to_original_voter):
        trial = desk.rollout.trials[candidate]
        incumbent = incumbent_of(desk, candidate)
        incumbent_with_version = f"{incumbent} {version_of(desk.book, incumbent)}"
        if trial.compared_with != incumbent_with_version:
            trial.compared_with = incumbent_with_version
            trial.weighted_outcomes_in_rollout_stage = 0.0
            trial.is_announced_promotable = False
            trial.record.lead_over_incumbent = 0.0
            trial.record.lead_drawdown = 0.0


def promotion_objection(desk: Desk, candidate: str) -> Problem | None:
    """Return why a model on trial cannot advance to its next rollout stage now, or None if it can."""
    trial = ensure_trials(desk)[candidate]
    if trial.stage not in NEXT_STAGE:
        return Problem("has_full_vote" if trial.stage == "full" else "trial_stopped")
    return why_not_promotable(trial.record, round(trial.weighted_outcomes_in_rollout_stage), desk.book.rollout)


def schedule_next_scoring(rollout: RolloutState) -> None:
    """Set the timer for the next scoring of the models on trial. Each one's rounds are scored oldest first."""
    oldest_rounds = [trial.open_rounds[0] for trial in rollout.trials.values() if trial.open_rounds]
    rollout.due = min([oldest.closes_at for oldest in oldest_rounds], default=NEVER)


def on_event(desk: Desk, request: PromotionRequested | DemotionRequested) -> Iterator[ModelStageChanged]:
    """Carry out an operator's request to promote or demote a model on trial, and yield the change.

    A promotion is by one stage, and only if the track record allows it. A demoted model loses its vote but keeps its
    record.
    """
    trial = ensure_trials(desk).get(request.model)
    is_promotion = type(request) is PromotionRequested
    code = "promotion_refused" if is_promotion else "demotion_refused"
    if trial is None:
        desk.refuse(code, model=request.model, reason=Problem("not_a_candidate"))
        return

    if is_promotion:
        objection = promotion_objection(desk, request.model)
    else:
        objection = None if trial.stage in VOTING else Problem("has_no_vote")
    if objection:
        desk.refuse(code, model=request.model, reason=objection)
        return

    stage: Stage = NEXT_STAGE[trial.stage] if is_promotion else "shadow"
    yield change_stage(desk, request.model, stage, request.reason, request.operator)
    trial.is_demoted_by_operator = not is_promotion  # no automatic promotion may undo that


def change_stage(desk: Desk, candidate: str, stage: Stage, reason: str, operator: str = "") -> ModelStageChanged:
    """Move a model on trial to another rollout stage, such as shadow mode or a full vote, and emit the change."""
    trial = desk.rollout.trials[candidate]
    trial.stage = stage

    # Each promotion must be earned with new scored calls. Overlapping ones count as fractions, hence the float.
    trial.weighted_outcomes_in_rollout_stage = 0.0
    trial.is_announced_promotable = False
    trial.is_demoted_by_operator = False  # after an operator's demotion, the caller sets it again

    # A model that wins or loses a full vote changes whom the later candidates for that vote must beat.
    _restart_outdated_comparisons(desk)
    return desk.emit(
        ModelStageChanged,
        desk.book.name,
        desk.cause,
        model=candidate,
        version=trial.version,
        performance=trial.record.performance(),
        stage=stage,
        reason=reason,
        operator=operator,
    )


def panel_of(desk: Desk, question_id: str) -> Panel:
    """Return which models are asked a question, and which of them vote or are only scored.

    A model on trial takes over the vote of the model that it replaces on none, some or all questions, by its stage.
    """
    analysts = desk.book.analysts
    trials = ensure_trials(desk)
    candidate_to_original_voter = desk.cached(_candidate_to_original_voter)

    # If several candidates for one vote may vote on this question, the last in the settings does.
    substitutes = {}
    for candidate, replaced in candidate_to_original_voter.items():
        stage = trials[candidate].stage
        if _votes_on(question_id, candidate, stage, desk.book.rollout.share_pct):
            substitutes[replaced] = candidate
    voters = tuple([substitutes.get(model, model) for model in analysts.models])

    # The screening model has been asked before the others. If it is also a voter, that answer is its vote.
    screening_model = analysts.screen
    asked = [model for model in analysts.models if model != screening_model]

    # A candidate and the model that it replaces are both asked, so that they are compared on the same questions.
    asked += [candidate for candidate in candidate_to_original_voter if trials[candidate].stage != "stopped"]
    compared = (*candidate_to_original_voter, *candidate_to_original_voter.values())
    shadows = [model for model in compared if model not in voters]
    return Panel(voters, tuple(asked), tuple(shadows))


def _votes_on(question_id: str, candidate: str, stage: Stage, share_pct: float) -> bool:
    """Return whether a model on trial votes on a question. In the stage `share`, it votes on `share_pct` of them."""
    if stage != "share":
        return stage == "full"
    # A hash stands in for a random draw, so that a replay picks the same questions.
    digest = sha256(f"{candidate}/{question_id}".encode()).digest()
    return int.from_bytes(digest[:4]) % 100 < share_pct
