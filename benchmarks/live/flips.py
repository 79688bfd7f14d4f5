"""Load for measuring latency: trades that rarely have an effect, and bars that each cause an order."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

import yaml

from quorum.schemas.base import NS_PER_S, Event, market_id
from quorum.schemas.codec import encode
from quorum.schemas.events.market import BarClosed, TradeTicked
from tests.support.pinned import pinned

LOAD = "LOAD/USD@bench"
FLIPS = tuple(f"F{n}/USD@bench" for n in range(20))
FLIP_HZ = 4.0
"""Orders per second and flipping instrument."""
WARM_FLIPS = 10
"""Number of warm-up bars per flipping instrument."""
BAR_NS = 60 * NS_PER_S
RULE = """
from quorum import LONG, SHORT, rule
from quorum.indicators import ema

@rule(reenter=False)
def wanted(bar, last, fast=ema(1), slow=ema(2)):
    return LONG if fast > slow else SHORT if fast < slow else last
"""


def book_file(path: Path, *, has_own_rule: bool = False, ticking: Sequence[str] = (LOAD,)) -> Path:
    """Write a book that trades on every bar of the flipping instruments, and rarely on the `ticking` ones.

    Its rule is the library's, or the same in a user's file, which runs in a process of its own.
    """
    strategy = {"mode": "advisory"}
    if has_own_rule:
        path.with_name("rule.py").write_text(RULE, encoding="utf-8")
        strategy["rule"] = "rule.py"
    book = {
        "name": "bench",
        "cash": 100_000_000,
        "instruments": [{"id": name} for name in (*ticking, *FLIPS)],
        "features": {} if "rule" in strategy else {"ema_fast": 1, "ema_slow": 2},
        "strategy": strategy,
        "risk": {"order_quantity": 1, "max_position_pct": 1e6, "max_exposure_pct": 1e6},
        "venue": {"latency_ms": 1, "max_volume_pct": None},
    }
    path.write_text(yaml.safe_dump(pinned(book)), encoding="utf-8")
    return path


def tick(number: int, at: int) -> bytes:
    """Encode a trade of the load."""
    price = 100 + (number // 500 % 100) / 100
    key = market_id(LOAD, "trade", number)
    return encode(TradeTicked(id=key, key=LOAD, occurred_at=at, observed_at=at, price=price, size=1.0, side="buy"))


def flip(instrument: str, number: int, at: int) -> bytes:
    """Encode a bar that makes the averages cross."""
    price = 100.0 + number % 2
    opened = 1_700_000_000 * NS_PER_S + number * BAR_NS
    bar = BarClosed(
        id=market_id(instrument, "bar60", opened),
        key=instrument,
        occurred_at=at,
        observed_at=at,
        open=price,
        high=price,
        low=price,
        close=price,
        volume=1e6,
        interval_ns=BAR_NS,
    )
    return encode(bar)


def answered_bars(journal: Iterable[Event], read_at: Mapping[int, Mapping[str, int]]) -> Iterator[tuple[int, int]]:
    """Yield when each bar was due, and when the next order of its instrument was read.

    `read_at` has the orders by journal record and instrument. An order's own time is that of a later clock event.
    """
    waiting = defaultdict[str, list[int]](list)
    for entry in journal:
        if isinstance(entry, BarClosed):
            waiting[entry.key].append(entry.occurred_at)
        for instrument, at in read_at.get(entry.seq, {}).items():
            yield from ((due, at) for due in waiting.pop(instrument, ()))
