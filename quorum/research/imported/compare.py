"""Compares a run (A) with another engine's backtest (B). The same formulas measure the closed trades of both."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from math import fsum
from pathlib import Path

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.display.formats import moment
from quorum.reports.measures.metrics import METRICS, Metric, measure
from quorum.reports.measures.trades import Activity
from quorum.reports.pages.compare import Finished, MetricPair, metric_pairs
from quorum.research.imported.freqtrade import read_freqtrade
from quorum.research.imported.nautilus import read_nautilus
from quorum.research.imported.trades import Backtest, Row, Trade, finite, read_csv, symbol_of, time_ns
from quorum.schemas.base import NS_PER_S
from quorum.schemas.currencies import DOLLARS
from quorum.schemas.errors import ArchiveError
from quorum.storage.rundir import TRIPS

WITHIN_BARS = 2
"""Default tolerance. Engines fill a decision anywhere from the close of its bar to the close of the next."""


def _drawdown(activity: Activity) -> float:
    earned = np.cumsum((0.0, *activity.nets))
    return float((np.maximum.accumulate(earned) - earned).max())


_OF_TRADES = (
    "fees_paid trades win_rate_pct profit_factor expectancy average_win average_loss longest_losing_streak"
    " average_holding_s"
)
MEASURES = (
    Metric("net_profit", "Net profit", "money", "sum of the results", lambda each: fsum(each.nets)),
    Metric("closed_drawdown", "Drawdown", "money", "largest fall of that sum", _drawdown),
    *(METRICS[name] for name in _OF_TRADES.split()),
)


class Match(msgspec.Struct, frozen=True):
    """A trade in both backtests, or in one. `difference` is B's net result minus A's; an open trade has none."""

    instrument: str
    side: str
    opened_at: int
    a: Trade | None
    b: Trade | None
    difference: float


class TradesCompared(msgspec.Struct, frozen=True):
    """Two backtests side by side."""

    engine: str
    currency: str
    within_s: int
    metrics: list[MetricPair]
    parts: dict[str, float]
    """The difference in net profit, by where it comes from."""
    matches: list[Match]
    caveats: list[str]


def compare_trades(
    folder: Path, path: Path, strategy: str = "", within_s: int | None = None, names: Mapping[str, str] | None = None
) -> TradesCompared:
    """Compare a run with a result of freqtrade or a fills report of NautilusTrader. Raises ArchiveError.

    `names` maps the file's instruments to the run's, where their symbols differ.
    """
    run = Finished.read(folder)
    if run.book.conversions:
        raise ArchiveError(f"{folder}: a run in several currencies cannot be compared with another engine's")
    ours = list(read_csv(folder / TRIPS, _own_trade, "replay the book again"))
    other, currency = _read(path, run, strategy, names or {}), run.book.currency
    if other.currency != currency and not {other.currency, currency} <= DOLLARS:
        raise ArchiveError(f"{path}: is in {other.currency}, but the run in {currency}; use the same currency in both")
    within_s = WITHIN_BARS * run.book.features.bar_s if within_s is None else within_s
    matches = match(ours, other.trades, within_s * NS_PER_S)
    metrics = metric_pairs((each.name for each in MEASURES), _measured(ours), _measured(other.trades))
    caveats = [*_unlike(run, other), *other.caveats, *(f"Quorum: {each}" for each in run.caveats)]
    return TradesCompared(other.engine, currency, within_s, metrics, _parts(matches), matches, caveats)


def _read(path: Path, run: Finished, strategy: str, names: Mapping[str, str]) -> Backtest:
    """Read the other backtest, and give its instruments the run's names."""
    known = {symbol_of(each.id): each for each in run.book.instruments}
    for theirs, ours in names.items():
        if symbol_of(ours) not in known:
            raise ArchiveError(f"{run.folder}: has no instrument {ours!r}; use --instrument THEIRS=OURS")
        known[symbol_of(theirs)] = known[symbol_of(ours)]
    if path.suffix != ".csv":
        other = read_freqtrade(path, strategy)
    elif strategy:
        raise ArchiveError(f"{path}: NautilusTrader's strategies are netted, as one account; remove --strategy")
    else:
        other = read_nautilus(path, lambda name: float(own.multiplier) if (own := known.get(symbol_of(name))) else 1.0)
    named = [replace(t, instrument=own.id) if (own := known.get(symbol_of(t.instrument))) else t for t in other.trades]
    return other._replace(trades=named)


def _own_trade(row: Row) -> Trade:
    return Trade(
        instrument=row["instrument"],
        side=row["side"],
        opened_at=time_ns(row["opened_at"]),
        closed_at=time_ns(row["closed_at"]) if row["closed_at"] else None,
        quantity=finite(row["quantity"]),
        entry_price=finite(row["entry_price"]),
        exit_price=finite(row["exit_price"]) if row["exit_price"] else None,
        fees=finite(row["fees"]),
        net=finite(row["net_pnl"] or 0.0),
    )


def match(ours: Sequence[Trade], theirs: Sequence[Trade], within_ns: int) -> list[Match]:
    """Pair trades of one symbol and side by their entry times, the nearest first. Each trade appears once."""
    theirs = sorted(theirs, key=_place)
    places = list(map(_place, theirs))
    near = sorted(
        (abs(theirs[j].opened_at - trade.opened_at), i, j)
        for i, trade in enumerate(ours)
        for j in range(bisect_left(places, _place(trade, -within_ns)), bisect_right(places, _place(trade, within_ns)))
    )
    partners: dict[int, Trade] = {}
    left = dict(enumerate(theirs))
    for _, i, j in near:
        if i not in partners and j in left:
            partners[i] = left.pop(j)
    matches = [_match(a, a, partners.get(i)) for i, a in enumerate(ours)] + [_match(b, None, b) for b in left.values()]
    return sorted(matches, key=lambda each: each.opened_at)


def _place(trade: Trade, shift_ns: int = 0) -> tuple[str, str, int]:
    return symbol_of(trade.instrument), trade.side, trade.opened_at + shift_ns


def _match(either: Trade, a: Trade | None, b: Trade | None) -> Match:
    net_a, net_b = (each.net if each and each.closed_at else 0.0 for each in (a, b))
    return Match(either.instrument, either.side, either.opened_at, a, b, net_b - net_a)


def _measured(trades: Sequence[Trade]) -> dict[str, float | None]:
    closed = sorted(((each.closed_at, each) for each in trades if each.closed_at), key=lambda pair: pair[0])
    nets, held = tuple(each.net for _, each in closed), tuple(at - each.opened_at for at, each in closed)
    return measure(MEASURES, Activity(nets, held, fsum(each.fees for _, each in closed)))


def _parts(matches: Sequence[Match]) -> dict[str, float]:
    """Split the difference. `size` is what A would have gained before fees with B's quantity."""
    parts = dict.fromkeys(("prices", "size", "fees", "unmatched"), 0.0)
    for each in matches:
        a, b = each.a, each.b
        if a and b and a.closed_at and b.closed_at:
            size, fees = (a.net + a.fees) * (b.quantity / a.quantity - 1), a.fees - b.fees
            parts["prices"] += each.difference - size - fees
            parts["size"] += size
            parts["fees"] += fees
        else:
            parts["unmatched"] += each.difference
    return parts


def _unlike(run: Finished, other: Backtest) -> Iterator[str]:
    if foreign := sorted({each.instrument for each in other.trades} - set(run.summary.instruments)):
        yield (
            f"The run has no {', '.join(foreign)}. If only the name differs, add"
            f" --instrument {foreign[0]}={run.summary.instruments[0]}."
        )
    start, end = time_ns(run.summary.start), time_ns(run.summary.end)
    times = [start, end, *(at for each in other.trades for at in (each.opened_at, each.closed_at) if at)]
    first, last = other.span or (min(times), max(times))
    if max(abs(first - start), abs(last - end)) > WITHIN_BARS * run.book.features.bar_s * NS_PER_S:
        yield (
            f"The periods differ: the run lasts from {moment(start)} to {moment(end)}, and {other.engine}"
            f" {f'from {moment(first)} to {moment(last)}' if other.span else 'trades outside it'}."
        )
