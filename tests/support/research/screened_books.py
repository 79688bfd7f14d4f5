"""Random books that screening allows, on markets with gaps, suspensions, corporate actions and tiny accounts."""

from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import numpy as np
import pyarrow as pa

from quorum.books.files import build_book
from quorum.market.frame import Frame
from quorum.replay.settings import Sources
from quorum.research.books import changed_settings
from quorum.research.experiments.shared_data import SharedData
from quorum.research.frames.archive import FrameArchive
from quorum.schemas.book.book import Book
from quorum.schemas.events.corporate_actions import CorporateActionTaken

ROWS = 120
BOOKS_PER_MARKET = 5
HOLIDAYS = ["2023-04-07", "2023-05-29", "2023-06-19", "2023-07-04"]

HEAD = """\
import numpy as np
from quorum import FLAT, LONG, SHORT, Want, columns, rule
from quorum.indicators import ema, rsi, sma
"""
CROSS = """
@rule(reenter={reenters})
def cross(bar, last, fast=ema(3), slow=sma(8), width=2.0):
    side = LONG if fast > slow else SHORT
    if side * last > 0:
        return last
    return {answer}
"""
ANSWERS = (
    "side",
    "max(side, FLAT)",
    "Want(side, stop_pct=width)",
    "Want(side * 0.5, stop_pct=width, take_profit_pct=2 * width)",
    "Want(side, stop=bar.close * (1 - side * width / 100), take_profit=bar.close * (1 + side * width / 50))",
)
DIP = """
@rule
def dip(bar, last, strength=rsi(4), width=2.0):
    if strength < 30:
        return Want(LONG, stop=bar.close * (1 - width / 100))
    return FLAT if strength > 60 else last
"""
MOMENTUM = """
@columns(frame="numpy")
def momentum(bars, width=2.0):
    close = bars["close"]
    return np.append([0.0] * 5, np.sign(close[5:] - close[:-5]))[: len(close)]
"""
RULES = [CROSS.format(reenters=reenters, answer=answer) for reenters in (True, False) for answer in ANSWERS]
RULES += [DIP, MOMENTUM]

CHOICES: dict[str, list[Any]] = {
    "cash": [100_000, "12345.678", 10**8, 150, 600],
    "risk.order_pct": [5, 17.3, 24.5],
    "risk.max_position_pct": [100, None],
    "venue.taker_bps": [0, 0.125, 7.5, 10],
    "venue.slippage_bps": [0, 1, 33.3],
    "venue.spread_bps": [0, 4],
    "venue.sell_tax_bps": [0, 10],
    "venue.fee_per_share": [0, 0.005],
    "venue.latency_ms": [0, 100],
    "venue.max_volume_pct": [None, 10],
}
OF_ONE_INSTRUMENT: dict[str, list[Any]] = {
    "risk.order_pct": [10, 60, 100],
    "risk.order_quantity": [None, None, 1, 3],
    "risk.max_position_pct": [25, 100, None],
    "venue.stop_overrun_pct": [0, 50],
    "exits.take_profit_pct": [None, 3, 8],
}
OF_EACH_INSTRUMENT: dict[str, list[Any]] = {
    "lot_size": ["0.001", "0.25", 1, 1],
    "tick_size": ["0.01", "0.0001", None],
    "min_notional": [0, 10],
    "shortable": [True, False],
}


def random_books(seed: int, folder: Path, *, with_atrs: bool = False) -> Iterator[tuple[SharedData, Book]]:
    """Yield several books on one market, each with its data. The working directory must be `folder`."""
    draw = np.random.default_rng(seed)
    random = Random(seed)
    kind = ("rule", "signal", "rule", "weights", "signals")[seed % 5]
    symbols = ["AAA", "BBB", "CCC", "DDD"] if kind in ("weights", "signals") else ["AAA"]
    times = _times(random)
    follower = "follow_weights" if kind == "weights" else "follow_signal"

    def build(book: object, archive: Path | None, rule: object = follower, **changes: object) -> Book:
        return build_book(*changed_settings(book, rule, None, changes, archive))

    markets = [_bars(draw, symbol, times, has_holes=len(symbols) > 1 or random.random() < 0.3) for symbol in symbols]
    frames = FrameArchive(pa.concat_tables(bars for bars, _ in markets), None, build, "label")
    if kind == "weights":
        frames.add_weights(_weights(draw, symbols, times, markets[0][0]))
    else:
        frames.add_signal(_signal(draw, pa.concat_tables(bars for bars, _ in markets), is_whole=len(symbols) > 1))
    archive = frames.saved()

    plain = build(frames.book, archive)
    shared = SharedData(Sources(archive=archive), plain)
    actions = [each for k, (_, own) in enumerate(markets) for each in _events(shared, k, own)]
    assert isinstance(shared.data.inputs, list)
    shared.data.inputs.extend(actions)
    shared.data.inputs.sort(key=lambda each: each.observed_at)

    for number in range(BOOKS_PER_MARKET):
        choices = CHOICES | (OF_ONE_INSTRUMENT if len(symbols) == 1 else {})
        for k in range(len(symbols)):
            choices |= {f"instruments.{k}.{name}": values for name, values in OF_EACH_INSTRUMENT.items()}
        changes = {path: random.choice(values) for path, values in choices.items() if random.random() < 0.5}
        rule: object = follower
        if kind == "rule":
            source = random.choice(RULES)
            rule = folder / f"rule{number}.py"
            (folder / f"rule{number}.py").write_text(HEAD + source)
            changes["strategy.with.width"] = random.choice([0.5, 2, 6])
        elif kind == "signal":
            changes["exits.stop_pct"] = random.choice([None, 1, 4])
        elif kind == "weights":
            changes.pop("risk.order_pct", None)  # the weights size the orders
        if with_atrs and len(symbols) == 1 and not (kind == "rule" and "stop" in source):
            changes["strategy.stop_atr"] = random.choice([None, 0.5, 3])
            changes["strategy.take_profit_atr"] = random.choice([None, None, 2])
        yield shared, build(frames.book, archive, rule, **changes)


def _times(random: Random) -> np.ndarray:
    days = np.busday_offset(np.datetime64("2023-03-13"), np.arange(ROWS), holidays=HOLIDAYS)
    hours = (days[:, None] + np.arange(810, 1_200, 60).astype("timedelta64[m]")).ravel()[:ROWS]  # New York's sessions
    minutes = days[0] + np.arange(ROWS).astype("timedelta64[m]")
    every_day = days[0] + np.arange(ROWS).astype("timedelta64[D]")
    times: np.ndarray = random.choice([days, days, days, hours, minutes, every_day]).astype("datetime64[ns]")
    return times


def _bars(
    draw: np.random.Generator, symbol: str, times: np.ndarray, *, has_holes: bool
) -> tuple[pa.Table, list[tuple[int, str, float]]]:
    """Return an instrument's bars, and its actions, each with the number of bars before it."""
    volatility = draw.choice([0.004, 0.01, 0.03])
    moves = draw.normal(0, volatility, (ROWS, 2))
    moves[:, 0] *= draw.choice([0, 1, 5], ROWS, p=[0.2, 0.75, 0.05])  # gaps
    is_suspended = np.zeros(ROWS, np.bool_)
    if draw.random() < 0.3:
        start = draw.integers(10, ROWS)
        is_suspended[start : start + draw.integers(1, 8)] = True
    moves[is_suspended] = 0

    is_kept = draw.random(ROWS) < (0.97 if has_holes else 1)
    is_kept[: draw.integers(30) if symbol == "CCC" else 0] = False
    actions = []
    if np.diff(times).min() >= np.timedelta64(1, "D"):
        for row in draw.choice(np.flatnonzero(is_kept & ~is_suspended)[5:], draw.integers(4), replace=False):
            is_split = draw.random() < 0.3
            value = draw.choice([2, 1.5, 0.25]) if is_split else 0.2
            moves[row, 0] -= np.log(value) if is_split else 0.004
            actions.append((int(is_kept[:row].sum()), "split" if is_split else "dividend", float(value)))
    if symbol == "DDD" or draw.random() < 0.15:
        is_kept[draw.integers(ROWS // 2, ROWS) :] = False
        actions = [each for each in actions if each[0] < is_kept.sum()]
        actions.append((int(is_kept.sum()), "delisting", float(draw.choice([0, 0.01, 70]))))

    opens, closes = (50 * np.exp(moves.ravel().cumsum())).round(2).reshape(-1, 2).T
    reach = 1 + volatility * draw.random((2, ROWS)) * ~is_suspended
    columns = {
        "time": times,
        "symbol": [symbol] * ROWS,
        "open": opens,
        "high": (np.maximum(opens, closes) * reach[0]).round(2),
        "low": (np.minimum(opens, closes) / reach[1]).round(2),
        "close": closes,
        "volume": np.where(is_suspended, 0.0, 1e9),
    }
    return pa.table(columns).filter(is_kept), actions


def _events(shared: SharedData, k: int, actions: list[tuple[int, str, float]]) -> Iterator[CorporateActionTaken]:
    """Date each action as the importers do: at the midnight before its bar, or else just after the last bar."""
    frame = Frame.joined(shared.frames, shared.frames[0].instruments)
    is_own = frame.instrument == k
    closes = frame.observed_at[is_own].tolist()
    starts = frame.number[is_own].tolist()
    for count, action, value in actions:
        at = closes[-1] + 1 if action == "delisting" else max(starts[count], closes[count - 1])
        fields: dict[str, Any] = {"key": frame.instruments[k], "action": action, "per_share": value}
        yield CorporateActionTaken(id=f"{k}/{at}", occurred_at=at, observed_at=at, **fields)


def _signal(draw: np.random.Generator, bars: pa.Table, *, is_whole: bool) -> pa.Table:
    kinds: list[list[float]] = [[0, 1], [-1, 0, 1], [-1, -0.3, 0, 0.5, 1]]
    levels = kinds[draw.integers(2 if is_whole else 3)]
    signal = draw.choice([*levels, *[np.nan] * 12], len(bars))
    return bars.select(["time", "symbol"]).append_column("signal", [signal])


def _weights(draw: np.random.Generator, symbols: list[str], times: np.ndarray, first: pa.Table) -> pa.Table:
    rows = np.intersect1d(times, first["time"].to_numpy())[:: draw.choice([1, 5, 21])]
    weights = draw.random((len(symbols), len(rows))) * (draw.random((len(symbols), len(rows))) < 0.8)
    weights *= draw.choice([0.6, 1.0]) / np.maximum(weights.sum(axis=0), 0.1)
    return pa.table({"time": rows} | dict(zip(symbols, weights, strict=True)))
