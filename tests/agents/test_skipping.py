"""Skipping quiet ticks changes neither the log nor the state."""

from collections.abc import Sequence

import numpy as np
import pytest

from quorum import LONG, SHORT, Want, rule
from quorum.agents import agenda
from quorum.agents.desk import Desk
from quorum.agents.skipping import skip_ticks
from quorum.agents.step import on_market_data
from quorum.market.bars import Candle
from quorum.market.frame import QUOTE, TRADE, Frame, Row
from quorum.replay import engine
from quorum.schemas.events.decisions import BreakerTripped
from quorum.series.define import Bar
from tests.support.agents.backtests import at, daily_book, replayed

TICKS = 12_000
BREAKERS: dict[str, dict[str, object]] = {
    "none": {},
    "drawdown": {"max_drawdown_pct": 0.05, "resets": {"drawdown": "cooldown"}},
    "rolling_loss": {"max_rolling_loss_pct": 0.05, "max_daily_loss_pct": 0.1},
    "fast_move": {"max_move_pct": 1.3, "move_window_min": 20, "responses": {"fast_move": "stop"}},
    "spread": {"max_spread_bps": 12},
}


@rule
def by_volume(bar: Bar, last: float) -> Want:
    return Want(LONG if int(bar.volume + 100 * bar.high) % 3 else SHORT, trail_pct=0.3, reason=repr(bar[:5]))


def ticks(seed: int, instruments: tuple[str, ...]) -> Frame:
    """Return half an hour of trades and quotes. Many share their time, and a few arrive late."""
    random = np.random.default_rng(seed)
    observed_at = at(0) + (random.integers(0, 4, TICKS) * 10**8).cumsum()
    occurred_at = observed_at - (random.random(TICKS) < 0.002) * 10**10
    kind = random.choice([TRADE, QUOTE], TICKS)
    instrument = random.integers(0, 2, TICKS)
    prices = (100 + random.normal(0, 0.01, (TICKS, 2)).cumsum(0))[np.arange(TICKS), instrument]
    values = np.zeros((TICKS, 6))
    values[:, 0] = prices
    values[:, 1] = np.where(kind == QUOTE, prices + random.exponential(0.017, TICKS), 1e4 * random.random(TICKS))
    values[kind == QUOTE, 2:4] = 1e4
    return Frame(instruments, kind, instrument, np.arange(TICKS), occurred_at, observed_at, values)


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.nightly) for n in range(1, 10))])
@pytest.mark.parametrize("breaker", BREAKERS)
@pytest.mark.parametrize("follow", ["closes", "ticks"])
def test_skipping_equals_taking_each_tick(
    follow: str, breaker: str, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    breakers = BREAKERS[breaker] | {"cooldown_min": 2}
    book = daily_book("AB", {"shortable": True}, features={"bar_s": 60}, breakers=breakers, exits={"follow": follow})
    frame = ticks(seed, tuple(each.id for each in book.instruments))
    counts = []

    def counted(desk: Desk, frame: Frame, lo: int, hi: int, first_seq: int) -> int:
        counts.append(skip_ticks(desk, frame, lo, hi, first_seq) - lo)
        return lo + counts[-1]

    monkeypatch.setattr(engine, "skip_ticks", counted)
    monkeypatch.setattr(engine, "ROWS_AT_ONCE", 64)  # keep trying to skip, also while stops move often
    skipping = replayed(book, by_volume, frame)
    monkeypatch.setattr("quorum.agents.skipping.FEWEST_SKIPPED", TICKS + 1)
    plain = replayed(book, by_volume, frame)

    assert skipping.events == plain.events
    assert skipping.loop.desk.snapshot() == plain.loop.desk.snapshot()
    assert sum(counts) > TICKS / 10
    assert plain.fills()
    assert seed or breaker in {"none", *(each.rule for each in plain.of(BreakerTripped))}


@pytest.mark.parametrize("follow", ["closes", "ticks"])
def test_deciding_on_every_tick_changes_no_fill(follow: str, monkeypatch: pytest.MonkeyPatch) -> None:
    exits = {"break_even_atr": 0.5, "trail_atr": 2, "max_hold_min": 1}
    features = {"bar_s": 20, "atr": 2}
    strategy = {"stop_atr": 3}
    book = daily_book("AB", {"shortable": True}, features=features, strategy=strategy, exits=exits | {"follow": follow})
    frame = ticks(0, tuple(each.id for each in book.instruments)).cut(0, 2_000)
    usual = replayed(book, by_volume, frame).fills()

    def always(desk: Desk, row: Row) -> Sequence[Candle]:
        closed = on_market_data(desk, row)
        agenda.mark_dirty(desk, desk.instrument_list[row[1]])
        return closed

    monkeypatch.setattr(engine, "on_market_data", always)
    assert replayed(book, by_volume, frame).fills() == usual
    assert len(usual) > 20
