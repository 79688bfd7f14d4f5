"""A market that moves once a day, and voters whose profits can be computed independently."""

from decimal import Decimal
from itertools import accumulate
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

from quorum.connectors.voters import VOTERS, Answer, Opinion
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.reports.pages.compare import Finished
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.events.verdicts import Action, VerdictRequested
from tests.support.pinned import pinned
from tests.support.replay.archives import BTC, DAY, archive
from tests.support.research.sweeps import book_with

_random = Random(5)
MOVES = [0, *(_random.choice((-1, 1)) * _random.randint(1, 9) for _ in range(32))]
"""The change of the price at noon of each day. Nobody is asked about the first."""
FLIPS = [_random.choice((-1, 1)) for _ in MOVES]
BAR_NS = 120 * NS_PER_MIN
BOOK = pinned(
    {
        "name": "planted",
        "instruments": [{"id": BTC, "shortable": True}],
        "features": {"bar_s": 7200, "ema_fast": 2, "ema_slow": 3, "rsi": 2, "atr": 2},
        "mark_every_min": 360,
        "models": {
            "oracle": {"kind": "vader", "latency_ms": 100},
            "coin": {"kind": "finance", "latency_ms": 200},
            "copy": {"kind": "trend", "latency_ms": 300},
        },
        "analysts": {"models": ["oracle", "coin", "copy"], "every_min": 1440},
        "consensus": {"agree": 2},
        "strategy": {
            "mode": "consensus",
            "rule": "none",
            "bias_ttl_min": 1080,
            "stop_atr": None,
            "take_profit_atr": None,
        },
        "exits": {"max_hold_min": 1080},
        "risk": {"order_quantity": 1, "scale_by_conviction": False, "max_price_age_s": 86_400},
        "venue": {
            "maker_bps": 0,
            "taker_bps": 0,
            "slippage_bps": 0,
            "borrow_pct": 0,
            "debit_pct": 0,
            "funding_pct": 0,
            "max_volume_pct": None,
        },
    }
)


class Planted(NamedTuple):
    """Votes for the sign of each day's number, and abstains on 0."""

    signs: list[int]
    price_usd: str

    def answer(self, request: VerdictRequested, _timeout_s: float) -> Answer:
        sign = [*self.signs, 0][(request.observed_at - DAY) // NS_PER_DAY]
        action: Action = "BUY" if sign > 0 else "SELL" if sign < 0 else "HOLD"
        said = Opinion(action=action, confidence=float(bool(sign)), reasoning="planted")
        return Answer(said=said, cost_usd=Decimal(self.price_usd if sign else 0))


def market(root: Path, key: str) -> Path:
    prices = accumulate((move * (bar == 6) for move in MOVES for bar in range(12)), initial=1000.0)
    ends = ((DAY + n * BAR_NS, price) for n, price in enumerate(prices) if n)
    return archive(root, bars=[(key, at - BAR_NS, at, at, p, p, p, p, 100.0, BAR_NS) for at, p in ends])


def planted_run(root: Path, changes: dict[str, Any], flips: list[int] = FLIPS, **settings: Any) -> Finished:
    """Replay the book. The planted voters are gone afterwards, so a replay has only their recorded answers."""
    voters = {"vader": Planted(MOVES, "0.25"), "finance": Planted(flips, "0.01"), "trend": Planted(MOVES, "5")}
    book = book_with(BOOK, changes)
    settings = {
        "archive": market(root / "archive", book.instruments[0].id),
        "out": root / "run",
        "report": False,
        **settings,
    }
    with patch.dict(VOTERS, voters):
        RunningReplay(book, BacktestOptions(**settings)).run(lambda _: None)
    return Finished.read(root / "run")
