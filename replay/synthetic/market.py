"""A synthetic market whose news precedes price moves by minutes, so that texts carry information.

Each day of each instrument has its own random generators. Memory is therefore limited to one file, a longer market
begins with the same data as a shorter one, and adding an instrument leaves the others unchanged. Only the days of the
flash crash and of the attack depend on the market's length.
"""

import math
from collections import defaultdict
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive import layout as archive
from quorum.connectors.store.protocol import FolderStore
from quorum.replay.synthetic import news_schedule
from quorum.replay.synthetic.random_bars import (
    PRICE_DECIMALS,
    VOLUME_DECIMALS,
    BarColumns,
    Floats,
    Mask,
    bars_table,
    bars_through,
    bell,
    compounded,
    market_table,
    rows_of,
    to_price,
)
from quorum.replay.synthetic.scenario import COMMON, GAPS, MINUTES, OWN, REGIME, TICKS, Scenario, day_start_ns
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, NS_PER_S, base_of

KINDS = ("bars", "trades", "quotes", "tweets", "news")
FIRST_PRICES = {"BTC": 40_000.0, "ETH": 2_400.0}
OTHER_FIRST_PRICE = 100.0
VOLATILITY = 0.0004
"""Standard deviation of a minute's return. Half of the variance is common to all instruments."""
REGIME_DAYS = 2
REGIMES = ((0.01, 0.8), (-0.01, 1.3), (0.0, 0.7), (0.0, 1.5))
"""Drift per day and volatility factor. Each regime lasts `REGIME_DAYS`."""
NEWS_VOLUME = 3.0
CRASH_VOLUME = 20.0
CRASH_AT_MIN = 847
CRASH_MIN = 4
REBOUND_MIN = 20
CRASH_PER_MIN = -0.03
REBOUND_PER_MIN = 0.0055
GAP_SHARE = 0.004
OUTAGE_AT_MIN = 190
OUTAGE_MIN = 90
OUTAGE_EVERY_DAYS = 7


def write_archive(root: Path, scenario: Scenario) -> int:
    """Write the market into the archive at `root`, replacing an earlier synthetic one, and return the number of rows.

    Raises ValueError if the scenario is invalid, and ArchiveError if the folder cannot be written.
    """
    scenario.check()
    rows = 0
    for index, instrument in enumerate(scenario.instruments):
        source = f"synthetic {instrument}"
        written: dict[str, list[str]] = {kind: [] for kind in KINDS}
        for kind, table in _by_file(scenario, index):
            written[kind] += archive.write(root, kind, table, source)
            rows += table.num_rows
        for kind, keys in written.items():
            _discard(root, kind, source, keys)
    return rows


def _discard(root: Path, kind: str, source: str, keep: list[str]) -> None:
    """Delete the files of an earlier scenario, which must not be mixed with this one."""
    store = FolderStore(root)
    name = f"/{kind}-{archive.source_digest(source)}.parquet"
    listed = store.list(f"{archive.TOPIC_FOLDERS[kind]}/")
    for key in {each.key for each in listed if each.key.endswith(name)} - set(keep):
        store.delete(key)


def _by_file(scenario: Scenario, index: int) -> Iterator[tuple[str, pa.Table]]:
    """Yield one table per kind and file: for each day of observation or, if bars are longer than a minute, each month.

    Rows that are observed after its end are yielded with the next one.
    """
    waiting: dict[str, list[pa.Table]] = defaultdict(list)
    for day, bars in enumerate(daily_bars(scenario, index)):
        for kind, made in _tables(scenario, index, day, bars):
            waiting[kind].append(made)
        end_ns = day_start_ns(day + 1)
        is_last = day == scenario.days - 1
        if is_last or scenario.bar_min == 1 or datetime.fromtimestamp(end_ns // NS_PER_S, UTC).day == 1:
            for kind, tables in waiting.items():
                table = pa.concat_tables(tables)
                is_seen = pc.less(table["observed_at"], end_ns)
                tables[:] = [table.filter(pc.invert(is_seen))]
                if seen := table if is_last else table.filter(is_seen):
                    yield kind, seen


def _tables(scenario: Scenario, index: int, day: int, bars: BarColumns) -> Iterator[tuple[str, pa.Table]]:
    instrument = scenario.instruments[index]
    if scenario.ticks:
        trades, quotes = trades_and_quotes(bars, instrument, scenario.rng(TICKS, index, day))
        yield "trades", trades
        yield "quotes", quotes
    else:
        yield "bars", bars_table(joined(bars, scenario.bar_min), instrument, scenario.bar_min)
    yield "news", news_schedule.news(scenario, index, day)
    yield "tweets", news_schedule.tweets(scenario, index, day)


def daily_bars(scenario: Scenario, index: int) -> Iterator[BarColumns]:
    """Generate the one-minute bars of an instrument, one day at a time."""
    level = open_price = FIRST_PRICES.get(base_of(scenario.instruments[index]), OTHER_FIRST_PRICE)
    for day in range(scenario.days):
        returns, activity = _returns(scenario, index, day)
        levels = compounded(level, returns)
        closed_at = day_start_ns(day) + NS_PER_MIN * np.arange(1, MINUTES + 1, dtype=np.int64)
        bars = bars_through(levels, open_price, closed_at, scenario.rng(OWN, index, day, 1), VOLATILITY)
        bars = bars._replace(volume=np.round(bars.volume * activity, VOLUME_DECIMALS))
        level = float(levels[-1])
        open_price = float(bars.close[-1])
        if scenario.gaps:
            bars = rows_of(bars, _traded(scenario, index, day))
        yield bars


def joined(bars: BarColumns, bar_min: int) -> BarColumns:
    """Join one-minute bars into bars of `bar_min` minutes."""
    bar_ns = bar_min * NS_PER_MIN
    closed_at, first, count = np.unique(-(-bars.closed_at // bar_ns) * bar_ns, return_index=True, return_counts=True)
    return BarColumns(
        closed_at=closed_at,
        open=bars.open[first],
        high=np.maximum.reduceat(bars.high, first),
        low=np.minimum.reduceat(bars.low, first),
        close=bars.close[first + count - 1],
        volume=np.round(np.add.reduceat(bars.volume, first), VOLUME_DECIMALS).astype(np.float64),
    )


def _returns(scenario: Scenario, index: int, day: int) -> tuple[Floats, Floats]:
    """Return each minute's return and volume factor."""
    common = bell(scenario.rng(COMMON, day), MINUTES)
    individual = bell(scenario.rng(OWN, index, day, 0), MINUTES)
    drift = 0.0
    factor = 1.0
    if scenario.trends:
        drift, factor = REGIMES[int(scenario.rng(REGIME, index, day // REGIME_DAYS).random() * len(REGIMES))]
    pushed = news_schedule.impulses(scenario, index, day)
    returns = VOLATILITY * factor * math.sqrt(0.5) * (common + individual) + drift / MINUTES + pushed
    activity = np.where(pushed != 0.0, NEWS_VOLUME, 1.0)
    if scenario.flash_crash and day == scenario.crash_day:
        bottom = math.ceil((CRASH_AT_MIN + CRASH_MIN) / scenario.bar_min) * scenario.bar_min
        start = bottom - CRASH_MIN
        end = bottom + REBOUND_MIN
        returns[start:bottom] = CRASH_PER_MIN
        returns[bottom:end] = REBOUND_PER_MIN
        activity[start:end] = CRASH_VOLUME
    return returns, activity


def _traded(scenario: Scenario, index: int, day: int) -> Mask:
    """Return which minutes had a trade."""
    traded: Mask = scenario.rng(GAPS, index, day).random(MINUTES) >= GAP_SHARE
    if day % OUTAGE_EVERY_DAYS == OUTAGE_EVERY_DAYS - 1:
        traded[OUTAGE_AT_MIN : OUTAGE_AT_MIN + OUTAGE_MIN] = False
    return traded


TRADES_PER_BAR = 8
SPREAD_STEPS = 3
"""Maximum distance of a quote from the last trade, in price steps."""


def trades_and_quotes(bars: BarColumns, key: str, rng: np.random.Generator) -> tuple[pa.Table, pa.Table]:
    """Return trades from which each bar could have been built, and a quote 1 ms after each, in archive columns."""
    n = len(bars.closed_at)
    shape = (n, TRADES_PER_BAR)
    steps = np.arange(TRADES_PER_BAR)
    opened = bars.closed_at - NS_PER_MIN
    at = opened[:, None] + ((steps + rng.random(shape)) * (NS_PER_MIN // TRADES_PER_BAR)).astype(np.int64)
    numbers = (opened[:, None] // NS_PER_MIN) * TRADES_PER_BAR + steps
    prices = _path(bars, rng.random(shape))
    sizes = np.maximum(
        np.round(bars.volume[:, None] / TRADES_PER_BAR * (0.5 + rng.random(shape)), VOLUME_DECIMALS), 0.001
    )
    moves = np.diff(prices.ravel(), prepend=prices[:1, 0])
    trades = {
        "price": prices.ravel(),
        "size": sizes.ravel(),
        "side": np.where(moves < 0.0, -1, 1).astype(np.int8),
    }
    step = 10.0**-PRICE_DECIMALS
    width = np.floor(1.0 + SPREAD_STEPS * rng.random(shape)) * step
    quotes = {
        "bid": to_price(prices - width).ravel(),
        "ask": to_price(prices + width).ravel(),
        "bid_size": np.round(1.0 + 20.0 * rng.random(n * TRADES_PER_BAR), VOLUME_DECIMALS),
        "ask_size": np.round(1.0 + 20.0 * rng.random(n * TRADES_PER_BAR), VOLUME_DECIMALS),
    }
    return (
        market_table("trades", key, numbers.ravel(), at.ravel(), trades),
        market_table("quotes", key, numbers.ravel(), at.ravel() + NS_PER_MS, quotes),
    )


def _path(bars: BarColumns, noise: Floats) -> Floats:
    """Return prices that lead from open to close and stay within the bar's range."""
    way = np.arange(TRADES_PER_BAR) / (TRADES_PER_BAR - 1)
    line = bars.open[:, None] + (bars.close - bars.open)[:, None] * way
    stray = (bars.high - bars.low)[:, None] * (noise - 0.5)
    stray[:, 0] = stray[:, -1] = 0.0
    return to_price(np.clip(line + stray, bars.low[:, None], bars.high[:, None]))
