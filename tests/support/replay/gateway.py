"""Requests and verdicts for a replay's gateway."""

from decimal import Decimal
from hashlib import sha256
from typing import Literal

import msgspec

from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.book.book import Book, Instrument, ModelSettings
from quorum.schemas.book.voting import AnalystSettings
from quorum.schemas.codec import encode
from quorum.schemas.events.verdicts import InstructionPart, TextPart, VerdictGiven, VerdictRequested

T0 = 1_700_000_000 * NS_PER_S


def book(on_unrecorded: Literal["ask", "hold", "fail"] = "ask") -> Book:
    models = {"words": ModelSettings(kind="vader", latency_ms=250), "chart": ModelSettings(kind="trend")}
    return Book(
        name="b",
        instruments=(Instrument(id="A@x"),),
        analysts=AnalystSettings(models=("words", "chart")),
        models=models,
        on_unrecorded=on_unrecorded,
    )


def request(number: int = 0, model: str = "words", **changes: object) -> VerdictRequested:
    at = T0 + number * NS_PER_MIN
    text = TextPart(cites="t", observed_at=at, source="wire", text=f"A great win, number {number}", sentiment=1)
    prompt = (InstructionPart(text="Vote."), text)
    asked = VerdictRequested(
        id=f"request-{number}-{model}",
        key="A@x",
        occurred_at=at,
        observed_at=at,
        book="b",
        seq=number + 1,
        question=f"question-{number}",
        instrument="A@x",
        model=model,
        prompt=prompt,
        prompt_version="v2",
        prompt_sha256=sha256(b"\n".join(map(encode, prompt))).hexdigest(),
        deadline_at=at + 30 * NS_PER_S,
        trigger="cadence",
    )
    return msgspec.structs.replace(asked, **changes)


def verdict(asked: VerdictRequested, **changes: object) -> VerdictGiven:
    """Return the verdict of a paid model, recorded live in the journal of another book."""
    at = asked.observed_at + 1_800 * NS_PER_MS
    default = VerdictGiven(
        id=f"verdict-of-{asked.id}",
        key=asked.key,
        occurred_at=at,
        observed_at=at,
        book="live",
        seq=77,
        cause=asked.id,
        question=asked.question,
        instrument=asked.instrument,
        model=asked.model,
        action="SELL",
        confidence=0.7,
        reasoning="As recorded.",
        prompt_sha256=asked.prompt_sha256,
        reply_sha256="f" * 64,
        prompt_tokens=900,
        reply_tokens=80,
        cost_usd=Decimal("0.0123"),
        latency_ms=1_800,
    )
    return msgspec.structs.replace(default, **changes)
