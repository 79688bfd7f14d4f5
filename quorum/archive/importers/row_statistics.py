"""Statistics of imported rows: time span, gaps and unusual price moves."""

from collections.abc import Iterable

import numpy as np
import pyarrow as pa
from msgspec.structs import replace

from quorum.archive.column_checks import Floats, Ints, Mask
from quorum.archive.importers.batch import ImportBatch
from quorum.archive.importers.clues import known_kind
from quorum.archive.importers.report import Gaps, Outliers
from quorum.archive.layout import MARKET_KINDS, by_value
from quorum.connectors.external_data import utc
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.currencies import may_be_negative

OUTLIER_SIGMAS = 10
SPIKE_SIGMAS = 20
SPIKE_LEFT = 0.1
"""Maximum share of a spike's move that may remain once the price is back. Five true moves a year of that size meet this
condition.
"""
MAD_TO_SIGMA = 1.4826
"""Ratio of standard deviation to median absolute deviation for a normal distribution (Rousseeuw and Croux, 1993)."""
PRICED = {
    "bars": ("number", "interval_ns", "close"),
    "trades": ("number", "price"),
    "quotes": ("number", "bid", "ask"),
}
"""Columns by kind from which gaps and outliers are computed."""
MISSING_MARKERS = (-1, -9, -99, -99.99, -999, -999.99, -9_999, -99_999, -999_999)
OPEN_WEEKS = 4
SELDOM = 0.25
"""A weekday with at most this share of the busiest one's bars has only special sessions."""
SMALL_SPLITS = {5 / 4: 0.01, 4 / 3: 0.01, 3 / 2: 0.02}
"""Ratios below 2, each with how far an open may be from the price that it implies. Reverse splits are larger."""
LEAST_LARGE_SPLIT = 1.75
OVERNIGHT_MOVE = 0.03
LARGE_SPLIT_MOVE = 0.04
"""How far an open may be from the price that a larger split implies."""
USUAL_BARS = 20
CRASH_FACTOR = 3
"""A crash has this many times the median range or volume of the bars before it."""


def measure(batch: ImportBatch) -> None:
    """Add a batch's keys, time span and longest pause to its import report, and for prices the gaps and outliers.

    The batch must not be empty.
    """
    report = batch.report
    table = batch.table
    report.keys = sorted(key for key, _ in by_value(table.select(["key"]), "key"))
    at = shown_times(batch.kind, table)
    report.first = utc(at[0])
    report.last = utc(at[-1])
    if len(at) > 1:
        pause = int(np.argmax(np.diff(at)))
        report.longest_pause_s = round(float(at[pause + 1] - at[pause]) / NS_PER_S, 3)
        report.longest_pause_at = utc(at[pause])
    if batch.kind in MARKET_KINDS:
        _measure_instruments(batch)


def shown_times(kind: str, table: pa.Table) -> Ints:
    """Return the times to show for rows in an import report. A daily bar is shown by its date, and not by its end."""
    is_dated = kind == "bars" and table["interval_ns"][0].as_py() == NS_PER_DAY
    times: Ints = table["number" if is_dated else "observed_at"].to_numpy()
    return times


def _measure_instruments(batch: ImportBatch) -> None:
    """Add up the gaps and outliers of all instruments, with the worst as the example."""
    report = batch.report
    table = batch.table
    if batch.kind == "bars":
        report.interval_ns = table["interval_ns"][0].as_py()
    may_hide_splits = batch.kind == "bars" and {"adjusted_close", "split"}.isdisjoint(table.column_names)
    may_hide_splits &= batch.settings.define.get("prices", "").lower() != "adjusted"
    found = []
    for key, rows in by_value(table, "key"):
        if may_hide_splits and (follow := _follow_splits(rows)).any():
            report.unmodeled.setdefault(key, {})["splits"] = rows["observed_at"].to_numpy()[1:][follow].tolist()
        if rows.num_rows > 1 or len(report.keys) == 1:
            found.append(market_measures(batch.kind, rows))
    if batch.numbered and (holes := [each for each, _ in found if each]):
        total = {name: sum(getattr(each, name) for each in holes) for name in ("holes", "missing")}
        report.gaps = replace(max(holes, key=lambda each: each.longest), **total)
    if moves := [each for _, each in found if each]:
        total = {name: sum(getattr(each, name) for each in moves) for name in ("rows", "spikes")}
        report.outliers = replace(max(moves, key=lambda each: (each.spikes > 0, abs(each.largest_pct))), **total)


def kept_below_zero(batch: ImportBatch) -> Mask:
    """Return a mask of the rows whose negative prices are accepted as real, and report the others, which will be
    dropped.

    A lone negative price more likely marks a missing value, unless it is the plausible low of a bar with a range.
    """
    name = {"bars": "low", "trades": "price", "quotes": "bid"}.get(batch.kind)
    kept = np.zeros(len(batch.table), np.bool_)
    if name and (below := batch.table[name].to_numpy() < 0).any():
        keys = batch.table["key"].to_numpy()
        times = batch.table["observed_at"].to_numpy()
        for key in np.unique(keys[below]).tolist():
            rows = np.flatnonzero(keys == key)
            goes_on = below[rows[1:]] & below[rows[:-1]] & may_be_negative(key)
            kept[rows[1:][goes_on]] = kept[rows[:-1][goes_on]] = True
            if batch.kind == "bars" and may_be_negative(key):
                low, high = (batch.table[each].to_numpy()[rows] for each in ("low", "high"))
                kept[rows] |= below[rows] & (low < high) & ~np.isin(low, MISSING_MARKERS)
            at = times[rows[below[rows] & ~kept[rows]]]
            if len(at):
                firsts = np.unique(at // NS_PER_DAY, return_index=True)[1]
                batch.report.unmodeled.setdefault(key, {})["negative prices"] = at[firsts].tolist()
    if kept.any():
        are_futures = all(known_kind(key, batch) == "future" for key in set(keys[kept]))
        batch.note("prices below zero were kept" + ("" if are_futures else "; unless this is a future, check the file"))
    return kept


def _follow_splits(table: pa.Table) -> Mask:
    """Return which bars but the first open at a fraction or a multiple of the close before them."""
    gaps = table["open"].to_numpy()[1:] / table["close"].to_numpy()[:-1]
    ratios = np.maximum(gaps, 1 / gaps)
    found: Mask = (ratios > LEAST_LARGE_SPLIT) & np.isclose(ratios, np.round(2 * ratios) / 2, rtol=LARGE_SPLIT_MOVE)
    for before in np.flatnonzero(found).tolist():
        found[before] = not _is_rush(_bars_up_to(table, before + 1), max(1 / gaps[before], 1))
    for split, tolerance in SMALL_SPLITS.items():
        for before in np.flatnonzero(np.isclose(1 / gaps, split, rtol=tolerance)).tolist():
            found[before] = not _is_crash(_bars_up_to(table, before + 1))
    return found


def _bars_up_to(table: pa.Table, last: int) -> pa.Table:
    return table[max(last - USUAL_BARS, 0) : last + 1]


def _is_rush(bars: pa.Table, new_shares: float = 1) -> bool:
    """Return whether the last bar is far busier than those before, even if each share has become `new_shares`."""
    volumes = bars["volume"].to_numpy()
    is_daily = bars["interval_ns"][0].as_py() >= NS_PER_DAY  # a session's first minutes are always busy
    return bool(is_daily and volumes[-1] > CRASH_FACTOR * new_shares * np.median(volumes[:-1]) > 0)


def _is_crash(bars: pa.Table) -> bool:
    """Return whether the last bar is unusually wide or busy, locked at a limit, or wins back half of its gap.

    A split leaves trading as it was.
    """
    before, close = bars["close"].to_numpy()[-2:]
    if close > (before + bars["open"][-1].as_py()) / 2:
        return True
    ranges = bars["high"].to_numpy() / bars["low"].to_numpy() - 1
    usual_range = float(np.median(ranges[:-1]))
    is_wide = ranges[-1] > max(CRASH_FACTOR * usual_range, OVERNIGHT_MOVE)
    is_locked = usual_range > 0 and ranges[-1] == 0
    is_daily = bars["interval_ns"][0].as_py() >= NS_PER_DAY
    return bool(is_wide or _is_rush(bars) or (is_daily and is_locked))


def market_measures(kind: str, table: pa.Table) -> tuple[Gaps | None, Outliers | None]:
    """Return the gaps and outliers of one instrument's sorted rows, which have `observed_at` and the columns `PRICED`.

    Gaps are counted for bars, and for trades whose numbers mostly increase by one.
    """
    columns = {name: table[name].to_numpy() for name in PRICED[kind]}
    number = columns["number"]
    at_ns = shown_times(kind, table)
    if kind == "bars":
        interval_ns = int(columns["interval_ns"][0])
        places = _places(number, interval_ns)
        found = gaps([(places, at_ns)], f"bars of {interval_ns / NS_PER_S:g} s")
        return found, outliers(columns["close"], at_ns, np.diff(places) == 1)
    if kind == "trades":
        counted = len(number) > 1 and np.median(np.diff(number)) == 1
        found_ids = gaps([(number, at_ns)], "trade ids") if counted else None
        return found_ids, outliers(columns["price"], at_ns, None)
    return None, outliers((columns["bid"] + columns["ask"]) / 2, at_ns, None)


def _places(opened: Ints, interval_ns: int) -> Ints:
    """Number bars by their opening time, so that consecutive bars differ by one.

    For daily bars spanning at least `OPEN_WEEKS` weeks, weekdays on which the market seldom opens are skipped,
    except where they have a bar.
    """
    if interval_ns > NS_PER_DAY:  # months differ in length, and a holiday moves the date of a week
        return np.rint(np.diff(opened, prepend=opened[0]) / interval_ns).astype(np.int64).cumsum()
    places = opened // interval_ns
    if interval_ns != NS_PER_DAY or places[-1] - places[0] < 7 * OPEN_WEEKS:
        return places
    weeks = places // 7
    weekdays = places - 7 * weeks
    counts = np.bincount(weekdays)
    is_usual = counts > SELDOM * counts.max()
    numbers: Ints = weeks * is_usual.sum() + is_usual.cumsum()[weekdays] + (~is_usual)[weekdays].cumsum()
    return numbers


def gaps(parts: Iterable[tuple[Ints, Ints]], unit: str) -> Gaps:
    """Count what is missing from a sequence that should increase by one. `unit` names what is counted.

    Each part has the next numbers, in any order, and the time in ns at which each was seen.
    """
    holes = total = longest = longest_at = 0
    numbers = at_ns = np.empty(0, np.int64)
    for new, seen_at in parts:
        order = np.argsort(new, kind="stable")
        order = order[new[order] > numbers[-1]] if len(numbers) else order
        numbers = np.append(numbers[-1:], new[order])
        at_ns = np.append(at_ns[-1:], seen_at[order])
        missing = np.maximum(np.diff(numbers) - 1, 0)
        holes = holes + int(np.count_nonzero(missing))
        total = total + int(missing.sum())
        if missing.max(initial=0) > longest:
            longest = int(missing.max())
            longest_at = int(at_ns[np.argmax(missing)])
    return Gaps(unit, holes, total, longest, utc(longest_at) if holes else "")


def outliers(price: Floats, at: Ints, adjacent: Mask | None) -> Outliers | None:
    """Count unusual moves between successive prices; if `adjacent` is given, only where it is true."""
    moves = np.diff(price) / np.abs(price[:-1])
    if adjacent is not None:
        moves = np.where(adjacent, moves, 0.0)
    sizes = np.abs(moves)
    if not sizes.any():
        return None
    sigma = MAD_TO_SIGMA * float(np.median(sizes[sizes > 0]))
    spikes = np.empty(0, np.int64) if adjacent is None else _spikes(price, sizes, SPIKE_SIGMAS * sigma)
    largest = int(np.argmax(sizes))
    return Outliers(
        rows=int(np.count_nonzero(sizes > OUTLIER_SIGMAS * sigma)),
        sigma_pct=float(f"{100 * sigma:.4g}"),
        largest_pct=float(f"{100 * moves[largest]:.4g}"),
        largest_at=utc(at[largest + 1]),
        spikes=len(spikes),
        spike_at=utc(at[spikes[0]]) if len(spikes) else "",
    )


def _spikes(price: Floats, sizes: Floats, least: float) -> Ints:
    """Return the positions of prices that differ by `least` or more from both neighbors, while the neighbors nearly
    agree.
    """
    left = np.abs(price[2:] / price[:-2] - 1)
    return np.flatnonzero((sizes[:-1] > least) & (sizes[1:] > 0) & (left < SPIKE_LEFT * sizes[:-1])) + 1
