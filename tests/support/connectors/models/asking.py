"""Helpers that ask a ModelClient connected to the test server and record its costs and events."""

import time
from decimal import Decimal
from typing import Any

import msgspec
import pytest

from quorum.connectors.budget import CappedBudget
from quorum.connectors.models import ModelClient, provider_of
from quorum.connectors.models.provider import Provider
from quorum.connectors.voters.protocol import Answer
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.checks import check
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.verdicts import (
    CallEvent,
    InstructionPart,
    ModelCallEnded,
    ModelCallStarted,
    PricePart,
    TextPart,
    VerdictRequested,
)
from tests.support.connectors.bound import bind
from tests.support.connectors.models.servers import Server, Wire
from tests.support.connectors.models.streaming import Streamed

KEY = "sk-test-0123456789abcdef-secret"
AT = 1_704_067_200_000_000_000
MODEL_IDS = {"bedrock": "anthropic.claude-3-test", "gemini": "gemini-2.5-flash", "openai-responses": "gpt-5-mini"}
PRICES = {"usd_per_million_prompt_tokens": Decimal(1), "usd_per_million_reply_tokens": Decimal(10)}
USED_USD = Decimal("0.0015")
"""Cost of one answer that reports the token usage `USED`."""


def question(**other: Any) -> VerdictRequested:
    fields: dict[str, Any] = {
        "id": "0123456789abcdef0123456789abcdef",
        "key": "BTC/USDT@x",
        "occurred_at": AT,
        "observed_at": AT,
        "book": "book",
        "question": "q",
        "instrument": "BTC/USDT@x",
        "model": "m",
        "prompt": (
            InstructionPart(text="You vote on one trade."),
            PricePart(
                cites="bar",
                observed_at=AT,
                instrument="BTC/USDT@x",
                close=100.0,
                return_since_ask=0.01,
                ema_fast=101.0,
                ema_slow=99.0,
                rsi=60.0,
                atr=1.0,
                volatility=0.01,
                drawdown=-0.02,
                bars=100,
            ),
            TextPart(cites="tweet", observed_at=AT, source="wire", text="All is well.", sentiment=0.4),
        ),
        "prompt_version": "v2",
        "prompt_sha256": "0" * 64,
        "deadline_at": AT + NS_PER_MIN,
        "trigger": "cadence",
    }
    return VerdictRequested(**(fields | other))


def settings_of(wire: Wire, server: Server, **other: Any) -> ModelSettings:
    """Return settings for a model on the test server, and allow the keys to be sent there."""
    bind("QUORUM_TEST_KEY AWS", other.get("endpoint", server.url))
    fields: dict[str, Any] = {
        "kind": wire.kind,
        "model_id": MODEL_IDS.get(wire.kind, "claude-3-test"),
        "stream": isinstance(wire, Streamed),
        "endpoint": wire.endpoint(server),
        **PRICES,
    }
    return msgspec.convert(fields | other, ModelSettings)


@pytest.fixture(autouse=True)
def keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Set the keys that the providers require, and hide the machine's own AWS settings."""
    for name, value in {
        "QUORUM_KEYS": "",
        "QUORUM_TEST_KEY": KEY,
        "AWS_ACCESS_KEY_ID": "AKIATESTTESTTESTTEST",
        "AWS_SECRET_ACCESS_KEY": KEY,
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_MAX_ATTEMPTS": "5",
        "AWS_RETRY_MODE": "adaptive",
        "AWS_CONFIG_FILE": "/nonexistent",
        "AWS_SHARED_CREDENTIALS_FILE": "/nonexistent",
        "NO_PROXY": "127.0.0.1",
    }.items():
        monkeypatch.setenv(name, value)
    for name in ("AWS_PROFILE", "AWS_REGION", "AWS_SESSION_TOKEN", "AWS_BEARER_TOKEN_BEDROCK", "AWS_ENDPOINT_URL"):
        monkeypatch.delenv(name, raising=False)


class Desk:
    """A ModelClient with its budget and the events that it emitted."""

    def __init__(self, settings: ModelSettings, provider: Provider | None = None, **budget: Any) -> None:
        self.events: list[CallEvent] = []
        self.budget = CappedBudget(BudgetSettings(**budget), agreed=["m"])
        provider = provider or provider_of(settings, 20.0)
        self.model_client = ModelClient("m", settings, provider, self.budget, self._emit, time.time_ns)

    def _emit(self, event: CallEvent) -> None:
        check(event)
        assert decode(encode(event)) == event
        self.events.append(event)

    def ask(self, within_s: float = 30.0) -> Answer:
        """Ask a question, and check that the answer, the events and the budget agree on its cost."""
        self.events.clear()
        before = self.budget.spent()
        answer = self.model_client.answer(question(), within_s)
        ends = self.ends
        assert [end.cause for end in ends] == [start.id for start in self.starts]
        assert answer.cost_usd == sum((end.cost_usd for end in ends), Decimal(0)) == self.budget.spent() - before
        assert (answer.prompt_tokens, answer.reply_tokens) == (
            sum(end.prompt_tokens for end in ends),
            sum(end.reply_tokens for end in ends),
        )
        for start, end in zip(self.starts, ends, strict=True):
            assert end.cost_usd <= start.worst_cost_usd
        return answer

    @property
    def starts(self) -> list[ModelCallStarted]:
        return [event for event in self.events if isinstance(event, ModelCallStarted)]

    @property
    def ends(self) -> list[ModelCallEnded]:
        return [event for event in self.events if isinstance(event, ModelCallEnded)]
