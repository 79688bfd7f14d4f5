"""Replaces the sentence of every error and of every failed call, to show that nothing depends on their wording."""

import pytest

from quorum.connectors.models.provider import CallError
from quorum.schemas.errors import QuorumError

NONSENSE = "Twas brillig"


def garble_errors(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the messages that this process raises from now on with nonsense. Codes and facts do not change."""
    create = QuorumError.__init__
    reword = QuorumError.reworded

    def garbled(facts: dict[str, object]) -> dict[str, object]:
        return facts | {"problem": NONSENSE} if "problem" in facts else facts

    def garble_call(error: CallError) -> None:
        error.detail = NONSENSE

    monkeypatch.setattr(QuorumError, "__init__", lambda self, _="", **facts: create(self, NONSENSE, **garbled(facts)))
    monkeypatch.setattr(QuorumError, "reworded", lambda self, _, **facts: reword(self, NONSENSE, **garbled(facts)))
    monkeypatch.setattr(CallError, "__post_init__", garble_call)
