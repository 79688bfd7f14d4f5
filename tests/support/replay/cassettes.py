"""A small archive, and a book whose models are served by a local stub."""

import threading
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path

import numpy as np

from quorum.books.consent import agreed_to
from quorum.replay.cassette.find_questions import ArchiveSpan, record_span
from quorum.replay.cassette.gateway import Asked
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions, Reached
from quorum.reports.pages.results import Summary
from quorum.schemas.book.book import Book, Instrument, ModelSettings, spending_limits
from quorum.schemas.book.features import FeatureSettings
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.book.strategy import StrategySettings
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.book.voting import AnalystSettings, ConsensusSettings
from tests.support.connectors.models.stubmodel import StubModel
from tests.support.replay.archives import BTC, archive, bar

MODELS = ("one", "two")


def bars(folder: Path, minutes: int = 600) -> Path:
    """Write an archive of one-minute bars."""
    closes = 100 * np.cumprod(1 + np.random.default_rng(3).normal(0, 0.001, minutes))
    rows = [bar(BTC, minute, float(round(close, 2)), volume=1e4) for minute, close in enumerate(closes)]
    return archive(folder, bars=rows)


def model(stub: StubModel | None, **changes: object) -> ModelSettings:
    """Return the settings of a model at the stub, or at a closed port if there is no stub."""
    settings: dict[str, object] = {
        "kind": "openai",
        "model_id": "stub-1",
        "endpoint": "http://127.0.0.1:1/v1" if stub is None else stub.url,
        "usd_per_million_prompt_tokens": Decimal(2),
        "usd_per_million_reply_tokens": Decimal(10),
        "max_reply_tokens": 256,
    }
    return ModelSettings(**{**settings, **changes})  # type: ignore[arg-type]


def book(stub: StubModel | None, *, budget: BudgetSettings | None = None, **changes: object) -> Book:
    """Return a book that asks two stub models and one offline voter every 15 minutes."""
    settings: dict[str, object] = {
        "name": "voters",
        "instruments": (Instrument(id=BTC),),
        "features": FeatureSettings(ema_fast=5, ema_slow=12),
        "analysts": AnalystSettings(models=(*MODELS, "trend")),
        "models": {**{name: model(stub) for name in MODELS}, "trend": ModelSettings(kind="trend")},
        "consensus": ConsensusSettings(agree=2),
        "strategy": StrategySettings(mode="override", override_confidence=0.3, stop_atr=3.0),
        "risk": RiskSettings(order_pct=10.0, max_position_pct=25.0, max_exposure_pct=100.0),
        "budget": budget or BudgetSettings(),
    }
    built = Book(**{**settings, **changes})  # type: ignore[arg-type]
    return agreed_to(built, spending_limits(built)) if budget else built


def replay(rules: Book, root: Path, out: str, *, cassette: str | None = "cassette", **changes: object) -> Summary:
    """Replay a book over `root/archive`."""
    settings: dict[str, object] = {"archive": root / "archive", "out": root / out, "report": False}
    if cassette is not None:
        settings["cassette"] = root / cassette
    summary = RunningReplay(rules, BacktestOptions(**{**settings, **changes})).run(lambda _: None)  # type: ignore[arg-type]
    assert isinstance(summary, Summary)
    return summary


def record(
    rules: Book,
    root: Path,
    stopping: threading.Event | None = None,
    on_asked: Callable[[Reached], None] = lambda _: None,
) -> Asked:
    """Record the answers to every question that a replay would ask."""
    return record_span(
        rules,
        ArchiveSpan(root / "archive", None, None),
        root / "cassette",
        RecordedVerdicts(),
        lambda _: None,
        on_asked,
        stopping or threading.Event(),
    )
