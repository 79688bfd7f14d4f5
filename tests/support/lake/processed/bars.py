"""Bars computed from trades by a plain loop."""

from fractions import Fraction
from typing import Any

from quorum.lake.processed.bars import LATENESS_NS
from tests.support.lake.processed.trades import Trade


def by_hand(trades: list[Trade], interval_ns: int) -> tuple[list[dict[str, Any]], int]:
    first: dict[tuple[str, int], Trade] = {}
    for each in sorted(trades, key=lambda t: (t.observed_at, t.occurred_at)):
        first.setdefault((each.key, each.number), each)
    groups: dict[tuple[int, str], list[Trade]] = {}
    late = 0
    for each in first.values():
        opened = each.occurred_at // interval_ns * interval_ns
        if each.observed_at >= opened + interval_ns + LATENESS_NS:
            late += 1
        else:
            groups.setdefault((opened, each.key), []).append(each)
    bars = []
    for (opened, key), found in sorted(groups.items()):
        found.sort(key=lambda t: (t.occurred_at, t.number))
        bars.append(
            {
                "key": key,
                "number": opened,
                "occurred_at": opened + interval_ns,
                "observed_at": opened + interval_ns + LATENESS_NS,
                "open": found[0].price,
                "high": max(t.price for t in found),
                "low": min(t.price for t in found),
                "close": found[-1].price,
                "volume": float(sum(Fraction(t.size) for t in found)),
                "interval_ns": interval_ns,
            }
        )
    return bars, late
