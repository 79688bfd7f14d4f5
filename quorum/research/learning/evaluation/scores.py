"""What is measured on each kind of example. docs/training.md explains each score."""

from collections.abc import Mapping, Sequence

import numpy as np

from quorum.research.learning.card import Measurement
from quorum.research.learning.data.examples import TrainingExample
from quorum.research.learning.evaluation.metrics import Bootstrapped, Draws, overlap_of
from quorum.research.learning.evaluation.voters import VoterVotes, sides_of

LEAST_CHANCE = 1e-4
"""A vote that is not among a model's most probable tokens counts with this probability."""
SCREEN_CONFIDENCES = (0.6, 0.8, 0.95)
DECIDING = {"headline": "macro_f1", "outcome": "profit_bps", "teacher": "accuracy"}
"""The score of each kind in which voters are compared with the model."""
Table = dict[str, dict[str, Measurement]]
"""Scores by row and column. A score without a case is left out."""


def draws_of(examples: Sequence[TrainingExample]) -> Draws:
    """Return bootstrap resamples for test examples of one kind, which must be in time order."""
    if not examples[0].at:
        return Draws(len(examples))
    return Draws(len(examples), overlap_of(*np.array([(each.at, each.until) for each in examples]).T))


def score_table(examples: Sequence[TrainingExample], votes: Mapping[str, VoterVotes]) -> Table:
    """Score voters on examples of one kind. `lead` is by how much the first voter is ahead of each other one."""
    draws = draws_of(examples)
    deciding = DECIDING[examples[0].kind]
    scores = {name: _scores(examples, each, draws) for name, each in votes.items()}
    first, *others = scores.values()
    for other in others:
        other["lead"] = first[deciding].minus(other[deciding])
    return {name: {key: drawn.metric() for key, drawn in row.items() if drawn.cases} for name, row in scores.items()}


def _scores(examples: Sequence[TrainingExample], votes: VoterVotes, draws: Draws) -> dict[str, Bootstrapped]:
    labels = sides_of(example.action for example in examples)
    is_right = votes.sides == labels
    scores = {
        "accuracy": draws.mean(is_right),
        "macro_f1": draws.macro_f1(labels, votes.sides),
        "calibration_error": draws.calibration_error(votes.confidence, is_right),
    }
    if votes.label_chance is not None:
        scores["perplexity"] = draws.perplexity(-np.log(np.maximum(votes.label_chance, LEAST_CHANCE)))
    if examples[0].kind == "outcome":
        moves, costs = np.array([(example.return_pct, example.cost_pct) for example in examples]).T
        trades = votes.sides != 0
        scores["direction"] = draws.mean(votes.sides * moves > 0, among=trades)
        if votes.lean is not None:
            scores["lean"] = draws.mean(votes.lean * moves > 0)
        scores["profit_bps"] = draws.mean(100 * (votes.sides * moves - trades * costs))
    return scores


def distillation_table(examples: Sequence[TrainingExample], student: VoterVotes) -> Table:
    """Return how much of a teacher model's cost a student model would save, and how many votes it would change.

    One row is for replacing the teacher. The others are for using the student as `analysts.screen`, where its confident
    HOLD spares the call to the teacher. If the teacher's answers were free, each counts the same.
    """
    draws = draws_of(examples)
    differs = student.sides != sides_of(example.action for example in examples)
    costs = np.array([example.cost_usd for example in examples])
    costs = costs if costs.any() else np.ones(len(examples))
    uses = {"instead of the teacher": np.ones(len(examples), np.bool_)} | {
        f"as screen, confidence {least}": student.is_valid & (student.sides == 0) & (student.confidence >= least)
        for least in SCREEN_CONFIDENCES
    }
    return {
        use: {
            "bill_saved": draws.mean(is_spared, among=costs).metric(),
            "agreement_lost": draws.mean(is_spared & (differs | ~student.is_valid)).metric(),
        }
        for use, is_spared in uses.items()
    }


def objection(tables: Mapping[str, Table], new: str, old: str) -> str:
    """Return why the test scores of the model `new` do not justify replacing `old`, or "" if they do.

    Even then, `new` only becomes a candidate, which must prove itself before it votes.
    """
    leads = {kind: tables[kind][old]["lead"] for kind in DECIDING if kind in tables}
    for kind, lead in leads.items():
        if lead.high < 0:
            return f"is clearly behind in {DECIDING[kind]} on examples of kind {kind}"
    if tables["serving"][new]["valid"].high < tables["serving"][old]["valid"].low:
        return "gives clearly fewer valid answers"
    return "" if any(lead.value > 0 for lead in leads.values()) else "is ahead in nothing"
