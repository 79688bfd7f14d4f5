"""Measure how far real stops overrun their triggers: the evidence for the default of `venue.stop_overrun_pct`.

Groups one-minute bars of real markets into hours. Each hour has sell and buy stops at five levels between the open and
the worst price. A stop fills at the open of the minute after the one that touches it. `python -m benchmarks.stops`
prints the average loss as a share of the distance from the trigger to the hour's worst price.
"""

from __future__ import annotations

import numpy as np
import pyarrow.parquet as pq
from rich.console import Console
from rich.table import Table

from benchmarks.realdata import REAL_DATA
from quorum.agents.frame import Floats

BARS = REAL_DATA / "bars"
MARKETS = (
    "bitfinex_btcusd_1m_2017",
    "bitfinex_btcusd_1m_2018",
    "binance_btcusdt_1m_20251218_20260131",
    "binance_avaxusdt_1m_2026-06",
)
HOUR = 60
DEPTHS = (0.1, 0.3, 0.5, 0.7, 0.9)
"""Levels of the stops, as shares of the distance from the hour's open to its worst price."""


def hours(name: str) -> tuple[Floats, Floats, Floats]:
    """Return open, high and low of each minute, for every hour without gaps."""
    table = pq.read_table(BARS / f"{name}.parquet")
    minute = table["ts"].to_numpy().astype("datetime64[m]").astype(np.int64)
    starts = np.flatnonzero(minute % HOUR == 0)
    starts = starts[starts + HOUR <= len(minute)]
    complete = starts[minute[starts + HOUR - 1] - minute[starts] == HOUR - 1]
    rows = complete[:, None] + np.arange(HOUR)
    first, high, low = (table[column].to_numpy()[rows] for column in ("open", "high", "low"))
    return first, high, low


def overruns(first: Floats, low: Floats) -> tuple[Floats, Floats]:
    """Return the loss of each sell stop beyond its trigger, and its loss at the worst price, relative to the trigger.

    Excludes stops that are touched in the last minute.
    """
    lost, most = [], []
    worst = low.min(axis=1)
    for depth in DEPTHS:
        trigger = first[:, 0] + depth * (worst - first[:, 0])
        touched = (low <= trigger[:, None]).argmax(axis=1)
        counts = np.flatnonzero((worst < first[:, 0]) & (touched < HOUR - 1))
        lost.append((trigger[counts] - first[counts, touched[counts] + 1]) / np.abs(trigger[counts]))
        most.append((trigger[counts] - worst[counts]) / np.abs(trigger[counts]))
    return np.concatenate(lost), np.concatenate(most)


def main() -> None:
    """Print one line per market."""
    table = Table("market", "stops", "mean overrun", "stops that overran by more than half")
    for name in MARKETS:
        first, high, low = hours(name)
        sold, bought = overruns(first, low), overruns(-first, -high)
        lost, most = (np.concatenate(pair) for pair in zip(sold, bought, strict=True))
        table.add_row(name, f"{len(lost):,}", f"{lost.sum() / most.sum():.1%}", f"{(lost > most / 2).mean():.1%}")
    Console(width=120).print(table)


if __name__ == "__main__":
    main()
