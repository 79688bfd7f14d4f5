"""Books that ask their voters on a schedule."""

from typing import Any

from quorum.schemas.book.book import Book, ModelSettings
from quorum.schemas.book.strategy import StrategySettings
from quorum.schemas.book.voting import AnalystSettings, ConsensusSettings
from quorum.schemas.events.decisions import Mode
from tests.support.replay.market import Market, book_of

MODELS = ("vader", "finance", "trend")


def asking(mode: Mode = "override", instruments: int = 1, *, ttl: int = 60, agree: int = 1, **changes: Any) -> Book:
    """Return a book that asks every 5 minutes; each model has an opinion and its own latency."""
    strategy = StrategySettings(mode=mode, stop_atr=2.0, take_profit_atr=3.0, override_confidence=0.3, bias_ttl_min=ttl)
    latencies = dict(zip(MODELS, (900, 20, 200), strict=True))
    models = {name: ModelSettings(kind="trend", latency_ms=ms) for name, ms in latencies.items()}
    usual = {
        "analysts": AnalystSettings(models=MODELS, every_min=5),
        "models": models,
        "consensus": ConsensusSettings(agree=agree),
        "strategy": strategy,
    }
    return book_of(mode, instruments, **(usual | changes))


def quiet(seed: int, minutes: int = 500, instruments: int = 1) -> Market:
    """Return a market without texts and commands."""
    market = Market(seed, minutes, instruments)
    market.inputs = []
    return market
