"""Builds examples for tests."""

from typing import Any

from quorum.connectors.models.own.short_prompt import VOTES, short_prompt
from quorum.research.learning.data.examples import Kind, TrainingExample
from quorum.schemas.events.verdicts import Action


def example(text: str, action: Action = "HOLD", kind: Kind = "outcome", **fields: Any) -> TrainingExample:
    prompt = short_prompt(None, [text])
    return TrainingExample(
        kind=kind, prompt=prompt, answer=VOTES[action], source="s", events=("e",), texts=(text,), **fields
    )
