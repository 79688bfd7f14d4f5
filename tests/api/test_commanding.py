"""What the API does after a sequencer has refused a command. Kafka is not needed."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from quorum.api.idempotent_commands import Commander, Receipt
from quorum.api.security.credentials import Credential
from quorum.schemas.events.control import KillSwitchPulled
from quorum.streams.ops.command_outcome import CommandOutcome

CALLER = Credential(kind="token", name="ann", scopes=frozenset({"operate"}), expires_s=0)


def send(monkeypatch: pytest.MonkeyPatch, code: str) -> Receipt:
    """Send a command that is refused, to a book whose journal has a command of that id as entry 7."""
    monkeypatch.setattr(
        "quorum.streams.ops.commands.command", Mock(return_value=CommandOutcome(refusal="no", refusal_code=code))
    )
    monkeypatch.setattr(
        "quorum.streams.ops.commands.wait_for_effect", Mock(return_value=CommandOutcome(seq=7, processed_seq=7))
    )
    sources = Mock(until=AsyncMock())
    sources.live.return_value = {sources.find.return_value: Mock(get=Mock(return_value=Mock(seq=7)))}
    sources.find.return_value.configure_mock(kind="live", name="btc")
    return asyncio.run(Commander(sources).send(CALLER, "btc", KillSwitchPulled, {"reason": "test"}, wait_s=60))


def test_a_refusal_is_reported_without_waiting_for_an_outcome(monkeypatch: pytest.MonkeyPatch) -> None:
    receipt = send(monkeypatch, "invalid")
    assert (receipt.status, receipt.seq, receipt.is_repeat) == ("refused", 0, False)


def test_a_duplicate_reports_the_outcome_of_the_first_attempt(monkeypatch: pytest.MonkeyPatch) -> None:
    receipt = send(monkeypatch, "duplicate")
    assert (receipt.status, receipt.seq, receipt.is_repeat) == ("done", 7, True)
