"""A live bar arrives after the clock tick of its end, and an archived one before it. A book decides alike on both."""

from __future__ import annotations

from operator import attrgetter
from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.common.frame import Frame
from quorum.connectors.voters import offline_voters
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import BarClosed
from quorum.storage.book.files import load_book
from tests.agents.builders import BTC, ETH, bar
from tests.replay.memorylog import MemoryLog
from tests.strategies.models import write_model
from tests.strategies.rules import rule_book, rule_file

HOURLY: dict[str, Any] = {
    "features": {"bar_s": 3600, "ema_fast": 2, "ema_slow": 9},
    "venue": {"latency_ms": 0, "max_volume_pct": None},
    "risk": {"max_price_age_s": 7200},
}
FOLLOWS = "1 if bar.close > bar.open else -1"
VOTER = {"models": 1, "analysts": {"every_min": 60}}


def decisions(book: Book, most_delay_ms: int = 0) -> list[tuple[int, str, str]]:
    """Return the minutes of the fills and the trips. All instruments have the same prices, and delays of their own."""
    moves, delays, price, bars = Random(1), Random(2), 100.0, list[BarClosed]()
    names = tuple(each.id for each in book.instruments)
    for hour in range(1, 240):
        first, price = price, round(price * (1 + moves.gauss(0, 0.02)), 2)
        for name in names:
            each = bar(60 * hour, price, max(first, price), min(first, price), name, open=first, interval_s=3600)
            delay = most_delay_ms and delays.randint(1, most_delay_ms) * NS_PER_MS
            bars.append(replace(each, observed_at=each.observed_at + delay))
    data, log = Data([Frame.of_events(sorted(bars, key=attrgetter("observed_at")), names)]), MemoryLog()
    list(Backtest(book, data, ReplayGateway(book, RecordedVerdicts(), offline_voters(book)), sink=log))
    events = (decode(line) for lines in log.lines.values() for line in lines)
    return sorted(
        (each.observed_at // NS_PER_MIN, each.key, each.side if isinstance(each, OrderFilled) else each.rule)
        for each in events
        if isinstance(each, OrderFilled | BreakerTripped)
    )


@pytest.mark.parametrize(
    ("wants", "changes"),
    [
        ("last or Want(LONG, minutes=180)", {}),
        (FOLLOWS, {"breakers": {"flash_move_pct": 3, "cooldown_min": 60}}),
        (FOLLOWS, {"breakers": {"max_daily_loss_pct": 0.5}}),
        (FOLLOWS, {"risk": {"max_price_age_s": 7200, "hours": {BTC.partition("@")[2]: {"sessions": ["08:00-16:00"]}}}}),
        (FOLLOWS, VOTER | {"strategy": {"mode": "advisory", "bias_ttl_min": 60}}),
        (FOLLOWS, VOTER | {"strategy": {"mode": "consensus", "bias_ttl_min": 240}}),
    ],
    ids=["time limit", "cooldown", "daily loss", "hours", "veto", "consensus"],
)
def test_late_bars_change_no_decision(wants: str, changes: dict[str, Any]) -> None:
    book = rule_book(rule_file(f"return {wants}"), **(HOURLY | changes))
    book = replace(book, models={name: replace(each, kind="trend", latency_ms=0) for name, each in book.models.items()})
    on_time = decisions(book)
    assert len(on_time) > 20
    assert decisions(book, 3000) == on_time


@pytest.mark.parametrize("most_delay_ms", [0, 3000])
@pytest.mark.parametrize("side", [1, -1])
def test_one_leg_of_a_hedge_trips_no_breaker(side: int, most_delay_ms: int) -> None:
    limits = dict.fromkeys(("max_drawdown_pct", "max_daily_loss_pct", "max_rolling_loss_pct"), 0.1)
    book = rule_book(rule_file(f"return {side} if bar.instrument else {-side}"), (BTC, ETH), breakers=limits, **HOURLY)
    assert sorted(what for *_, what in decisions(book, most_delay_ms)) == ["buy", "sell"]


def test_a_model_that_is_held_up_trades_like_the_same_rule(tmp_path: Path) -> None:
    settings = HOURLY | {"breakers": {"flash_move_pct": 3, "cooldown_min": 90}}
    model = load_book(write_model(tmp_path, "size * (strength > 50)", "rsi(2)", **settings))
    code = rule_file("return strength > 50", "strength=rsi(2)")
    assert decisions(model) == decisions(replace(model, strategy=replace(model.strategy, rule=code)))


def test_a_days_loss_counts_although_another_position_has_no_bar() -> None:
    book = rule_book(rule_file("return LONG"), (BTC, ETH), breakers={"max_daily_loss_pct": 0.5}, **HOURLY)
    bars = [bar(60 * hour, 100.0, key=name, interval_s=3600) for hour in (1, 2) for name in (BTC, ETH)]
    bars += [bar(60 * hour, 90.0, interval_s=3600) for hour in (24, 25)]
    list(run := Backtest(book, Data([Frame.of_events(bars, (BTC, ETH))])))
    assert run.desk.view.open_breaker(0, "no_increase") == "daily_loss"
