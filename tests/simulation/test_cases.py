"""Regression tests: markets that once broke a risk invariant, or seemed to."""

from collections.abc import Sequence
from itertools import pairwise
from typing import Any

from quorum.market.frame import BAR
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped
from quorum.schemas.events.execution import OrderCanceled, OrderFilled, OrderRequested
from tests.support.pinned import pinned
from tests.support.simulation.checker import violations
from tests.support.simulation.harness import run
from tests.support.simulation.hostile import START, Row, Run, Scenario, frame_of

X = "X/USD@x"
LARGE = 1e6
Bar = tuple[float, float, float, float]


def replayed(bars: Sequence[Bar], volume: float = LARGE, gap_after: int = 0, **book: Any) -> Run:
    """Replay one-minute bars; if `gap_after` is set, the market closes after that many bars until midnight."""
    rows = []
    for count, bar in enumerate(bars):
        closed = NS_PER_DAY - gap_after * NS_PER_MIN if gap_after and count >= gap_after else 0
        opened_at = START + count * NS_PER_MIN + closed
        closed_at = opened_at + NS_PER_MIN
        rows.append(Row(closed_at, BAR, 0, opened_at, closed_at, (*bar, volume, float(NS_PER_MIN))))
    instrument = {"id": X, "lot_size": 1, "min_notional": 1, "shortable": book.pop("shortable", True)}
    settings = {
        "name": "case",
        "instruments": [instrument],
        "features": {"ema_fast": 1, "ema_slow": 2, "atr": 2},
        **book,
    }
    return run(Scenario(0, parse_book(pinned(settings)), frame_of(rows, (X,)), []))


def test_a_reversal_after_a_stop_fill_stays_within_its_approval() -> None:
    rise = [(100, 100.5, 99.5, 100), (100, 101.5, 99.5, 101), (101, 102.5, 100.5, 102), (102, 103.5, 101.5, 103)]
    falling = [
        (103, 103.5, 90, 95),
        (95, 95.5, 93.5, 94),
        (94, 94.5, 92.5, 93),
        (93, 93.5, 91.5, 92),
        (92, 92.5, 90.5, 91),
    ]
    flip = replayed(
        [*rise, *falling],
        strategy={"mode": "advisory", "stop_atr": 2.0},
        risk={"order_pct": 25.0, "max_position_pct": 25.0, "max_exposure_pct": 25.0},
    )
    held = [event.quantity for event in flip.events if isinstance(event, PositionChanged)]
    assert max(held) > 0 > min(held), "it was long, and it turned"
    assert violations(flip.scenario.book, flip.events) == []


def test_an_entry_filling_in_a_crash_is_protected_and_then_canceled() -> None:
    rise = [(100, 100.5, 99.5, 100), (100, 101.5, 99.5, 101), (101, 102.5, 100.5, 102)]
    crash = [(102, 102, 90, 90), (90, 90, 80, 80), (80, 80, 70, 70), (70, 70, 60, 60), (60, 60, 55, 55)]
    part = replayed(
        [*rise, *crash, (55, 55, 50, 50), (50, 50, 50, 50)],
        volume=500,
        shortable=False,
        strategy={"mode": "advisory", "stop_atr": 2.0},
        risk={"order_pct": 25.0, "max_position_pct": 25.0},
        breakers={"max_daily_loss_pct": 0.5, "flash_move_pct": 5.0},
    )
    [entry] = [event for event in part.events if isinstance(event, OrderRequested) and event.role == "entry"]
    assert any(isinstance(event, BreakerTripped) for event in part.events)
    assert any(isinstance(event, OrderCanceled) and event.order == entry.id for event in part.events)
    assert violations(part.scenario.book, part.events) == []


def test_an_entry_refused_during_a_halt_is_made_after_it() -> None:
    closes = [100 * 0.999**count for count in range(6)]
    closes += [closes[-1] * 1.06 * 1.001**count for count in range(295)]
    bars = [(a, max(a, b), min(a, b), b) for a, b in pairwise(closes)]
    stuck = replayed(
        [(round(a, 4), round(b, 4), round(c, 4), round(d, 4)) for a, b, c, d in bars],
        shortable=False,
        strategy={"mode": "advisory"},
        breakers={"flash_move_pct": 5.0, "cooldown_min": 10},
    )
    [over] = [event for event in stuck.events if isinstance(event, BreakerReset)]
    assert any(isinstance(event, OrderFilled) and event.observed_at > over.observed_at for event in stuck.events)
    assert violations(stuck.scenario.book, stuck.events) == []


def test_a_fourfold_gap_against_a_short_may_make_equity_negative() -> None:
    first = [(100, 100.5, 99.5, 100), (100, 100.5, 98.5, 99), (99, 99.5, 97.5, 98), (98, 98.5, 96.5, 97)]
    after = [
        (400, 410, 395, 400),
        (400, 405, 390, 401),
        (401, 402, 390, 391),
        (391, 400, 380, 381),
        (381, 382, 360, 361),
    ]
    gap = replayed(
        [*first, *after],
        gap_after=len(first),
        strategy={"mode": "advisory", "stop_atr": 2.0},
        risk={"order_pct": 100.0, "max_position_pct": 100.0, "max_price_age_s": 300},
        breakers={"max_drawdown_pct": 20, "max_daily_loss_pct": 5},
    )
    assert min(event.equity for event in gap.events if isinstance(event, EquityMarked)) < 0
    assert violations(gap.scenario.book, gap.events) == []
