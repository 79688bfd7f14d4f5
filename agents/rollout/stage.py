"""The rollout stage measures a new model against the one that it would replace, before it may vote.

Receives:  an operator's promotion or demotion. `consensus` shows it the questions and answers of the models on trial.
Owns:      `state/rollout.py`: each trial, with its stage and its track record.
Emits:     `CandidateScored` and `ModelStageChanged`.
"""

from quorum.agents.rollout.rounds import on_timer
from quorum.agents.rollout.trials import on_event, on_settings

__all__ = ["on_event", "on_settings", "on_timer"]
