"""Measure what the pre-trade checks cost per entry, and replay real Binance BTC/USDT bars and ticks under them.

`python -m benchmarks.checks` prints CPU time and bytes per approval, then what each limit cut or rejected, and what the
independent checker of the hostile markets finds in those logs.
"""

from __future__ import annotations

from collections import Counter
from itertools import islice
from time import process_time
from timeit import repeat
from typing import Any

from benchmarks.realdata import REAL_DATA
from benchmarks.styles import NAME, bars, ticks
from quorum.agents.risk.decisions import on_trade_proposed
from quorum.schemas.codec import encode
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from tests.agents.answers import proposal
from tests.agents.builders import BTC, make_book
from tests.agents.scene import all_of
from tests.agents.trading import risk_of, risk_scene
from tests.simulation.checker import violations
from tests.simulation.hostile import Scenario, frame_of, run

HOURS = {"zone": "America/New_York", "sessions": ["09:30-16:00"]}
LIMITS = {
    "max_net_exposure_pct": 9,
    "groups": {"majors": {"instruments": ["BTC/USDT"], "max_exposure_pct": 8}},
    "min_cash_pct": 0,
    "max_open_orders": 2,
    "collar_last_bps": 10,
    "min_reward_to_risk": 2,
}


def cost(name: str, **risk: Any) -> None:  # noqa: ANN401
    """Print the time from a proposal to its approval, and the approval's size."""
    agent = risk_of(risk_scene(100.0, BTC, **risk))
    event = proposal(1, "long", 100.0, stop_distance=1.0, target_distance=2.0)
    seconds = min(repeat(lambda: on_trade_proposed(agent, event), timer=process_time, number=500, repeat=15)) / 500
    [approval] = all_of(TradeApproved, on_trade_proposed(agent, event))
    print(f"{name:28}{seconds * 1e6:5.0f} µs {len(encode(approval)):6} bytes")


def main() -> None:
    """Print the costs and the results."""
    cost("default checks, not logged", log_checks=False)
    cost("default checks, logged")
    cost("seven more, logged", **LIMITS, hours={"x": {"sessions": ["00:00-16:00"]}})
    if not REAL_DATA.exists():
        raise SystemExit(f"The replays need the real data in {REAL_DATA}.")
    for name, rows, bar_s, more in (
        ("14 days of bars", islice(bars(), 14 * 1440), 60, {"hours": {"binance": HOURS}}),
        ("11 minutes of ticks", ticks(), 1, {"collar_mid_bps": 0.5}),
    ):
        features = {"bar_s": bar_s, "ema_fast": 10, "ema_slow": 40}
        strategy = {"rule": "ema_cross", "stop_atr": 5, "target_atr": 10}
        book = make_book([NAME], 0, features=features, strategy=strategy, risk=LIMITS | more)
        events = run(Scenario(0, book, frame_of(list(rows), (NAME,)), [])).events
        entries = [each for each in all_of(TradeApproved, events) if not each.reduce_only]
        print(f"{name}: {len(entries)} entries, {len(violations(book, events))} violations")
        print("  cut:", dict(Counter(clamp.limit for each in entries for clamp in each.clamps)))
        print("  rejected:", dict(Counter(each.reason for each in all_of(TradeRejected, events))))


if __name__ == "__main__":
    main()
