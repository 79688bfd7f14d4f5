"""Reads corporate actions: from a list of them, or from the columns beside a file's bars.

An action is stored at the start of its ex-date in UTC, or at local midnight if that is known and later. Both lie after
the daily bar before, whether that ends with its session or with its day in UTC.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from fractions import Fraction
from math import log
from typing import NamedTuple, cast, get_args

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.action_rules import action_id
from quorum.archive.column_checks import Floats, Mask
from quorum.archive.layout import SCHEMAS, by_value
from quorum.archive.price_faults import is_clear, shows_split
from quorum.connectors.external_data import printable, utc
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.clues import known_kind, shared_calendar
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_types import strings, times
from quorum.importers.files.numbers import numbers
from quorum.importers.files.raw_tables import NO_ROWS, ROW
from quorum.importers.files.symbols import instruments, of_symbol
from quorum.importers.files.time_zones import stated_times
from quorum.importers.instruments.names import METALS
from quorum.importers.instruments.trading_hours import bars_between
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.checks import EARLIEST_NS, check
from quorum.schemas.currencies import pair_of
from quorum.schemas.errors import ArchiveError, RefusedError
from quorum.schemas.events.corporate_actions import ActionKind, CorporateActionTaken

ACTIONS = ("adjusted_close", "dividend", "capital_gain", "split")
"""Columns of bars that show corporate actions."""
LEAST_SPLIT = 1.24
"""Smallest ratio by which an adjusted close tells a split. Less is taken as a dividend, which is worth the same."""
NEAR_SPLIT_BARS = 30
FLOAT_NOISE = 2e-5
"""Relative error of Yahoo's adjusted closes, which are products of many 32-bit floats."""
CHINA = "XSHG"
FEN = 0.01
"""The calendar and the tick of the exchanges that publish a previous close without the day's dividends and rights."""
LEAST_BONUS = 1.09
"""Smallest ratio by which such a close tells bonus shares, which mostly are one or more for ten."""
_NOT_SHOWN = "the file does not show whether its prices are adjusted for splits and dividends"
_STORED = SCHEMAS["actions"].set(1, pa.field("key", pa.string()))


class Told(NamedTuple):
    """A split, a dividend or another corporate action, as a data source reports it."""

    key: str
    at: int
    action: str
    value: float = 0.0
    symbol: str = ""


def simplest(ratio: float, error: float = 2e-4) -> float:
    """Return the simplest ratio of whole numbers within a relative error, since sources round 1/3."""
    if 0 < ratio < 1:
        return 1 / simplest(1 / ratio, error)
    near = (float(Fraction(ratio).limit_denominator(most)) for most in (1, 4, 20))
    return next((each for each in near if abs(each - ratio) <= error * ratio), ratio)


def distributions(dividends: Floats, gains: Floats) -> Floats:
    """Return a fund's total payout on each day, without counting capital gains twice where Yahoo's dividend includes
    them.
    """
    return dividends if (dividends >= gains).all() else dividends + gains


def per_new_share(paid: Floats, ratios: Floats, implied: Floats, slack: Floats) -> Floats:
    """Return the dividends `paid`, with those on the day of a split converted to post-split shares where needed.

    A dividend is divided by the split's ratio if the result is within `slack` of the dividend that Yahoo's adjusted
    close has `implied`.
    """
    restated = paid / np.where(ratios > 0, ratios, 1)
    return np.where(np.abs(restated - implied) <= slack, restated, paid)


def is_unreal(paid: Floats, before: Floats, low: Floats) -> Mask:
    """Return a mask of the dividends that look like data errors.

    These exceed 10 % of the close `before` the ex-date, although the price fell to the day's `low` by less than a
    quarter of the dividend. Yahoo has many dividends a hundred times too large, mostly in London, and may adjust its
    closes by them. It also misdates real ones by a day, so one counts as real if the price fell by three quarters of it
    in the bar before or after.
    """
    falls = np.concatenate(([0], before - low, [0]))
    return (paid > before / 10) & (falls[1:-1] < paid / 4) & (np.fmax(falls[:-2], falls[2:]) < paid * 0.75)


def events_of(told: Iterable[Told], source: str) -> list[CorporateActionTaken]:
    """Convert one source's corporate actions to events, adding up different dividends of one day.

    Raises ArchiveError.
    """
    events: dict[str, CorporateActionTaken] = {}
    for key, at, action, value, symbol in dict.fromkeys(told):
        name = action_id(key, action, at, source)
        if name in events and action != "dividend":
            raise ArchiveError(
                f"the {action} of {key} on {utc(at)[:10]} is there twice, with different values; keep one"
            )
        whole = float(f"{value + events[name].per_share:.12g}") if name in events else value
        kind = cast("ActionKind", action)
        events[name] = CorporateActionTaken(
            id=name, key=key, occurred_at=at, observed_at=at, action=kind, per_share=whole, symbol=symbol
        )
        try:
            check(events[name])
        except RefusedError as error:
            raise ArchiveError(f"the {action} of {key} on {utc(at)[:10]}: {error}; correct the file") from None
    return list(events.values())


def _table(told: Iterable[Told], batch: ImportBatch) -> pa.Table:
    events = events_of(told, batch.report.source_sha256)
    return pa.table({name: [getattr(each, name) for each in events] for name in _STORED.names}, _STORED)


def filled(batch: ImportBatch, told: Iterable[Told]) -> ImportBatch:
    """Put a list of corporate actions into an import batch as its rows. Raises ArchiveError."""
    table = _table((each for each in told if each.at > EARLIEST_NS), batch)  # no prices can be stored before either
    batch.report.rows_read = len(table) + batch.report.rows_dropped
    batch.report.kind = "actions"
    batch.table = table.append_column(ROW, pa.array(range(1, len(table) + 1), pa.int64()))
    return batch


def actions_of(batch: ImportBatch) -> pa.Table:
    """Return the corporate actions of a validated import batch, and count them in its report."""
    table = batch.table
    is_adjusted = batch.report.prices == "adjusted"
    if batch.kind == "bars" and not set(ACTIONS).isdisjoint(table.column_names):
        told: list[Told] = []
        for key, bars in by_value(table, "key"):
            noted = batch.report.unmodeled.setdefault(key, {})
            noted["dividends"] = []
            if is_adjusted or not {"adjusted_close", "split"}.isdisjoint(bars.column_names):
                noted["jumps"] = _unadjusted_splits(bars) if batch.vendor.name == "Yahoo" else []
            told += () if is_adjusted else _beside(key, bars, batch)
        table = _table(told, batch) if told else table
    elif is_adjusted:
        for key in batch.report.keys:  # prices that only look adjusted may still hide a split
            batch.report.unmodeled.setdefault(key, {})["dividends"] = []
            if "prices" in batch.settings.define:
                note_actions_known(key, batch)
    elif "pre_close" in table.column_names and batch.report.interval_ns == NS_PER_DAY:
        table = _table(_of_previous_closes(batch), batch)
    if "action" not in table.column_names:
        return NO_ROWS
    batch.report.actions = dict(sorted(Counter(table["action"].to_pylist()).items()))
    return table.select(_STORED.names)


def opening_dividends(batch: ImportBatch) -> pa.Table:
    """Return the dividends beside each instrument's first bar, which `actions_of` leaves out."""
    if batch.kind != "bars" or batch.report.prices == "adjusted" or "dividend" not in batch.table.column_names:
        return NO_ROWS
    firsts = (bars.slice(0, 1).to_pylist()[0] for _, bars in by_value(batch.table, "key") if len(bars))
    paying = (bar for bar in firsts if 0 < (bar["dividend"] or 0) < bar["close"] / 10)  # see `is_unreal`
    return _table((Told(bar["key"], bar["number"], "dividend", bar["dividend"]) for bar in paying), batch)


def note_actions_known(key: str, batch: ImportBatch) -> None:
    """Note that a source accounts for all dividends and splits of an instrument, so that a replay asks for none."""
    batch.report.unmodeled.setdefault(key, {}).update({"dividends": [], "jumps": []})


def has_no_actions(key: str, batch: ImportBatch) -> bool:
    """Return whether an instrument is known to be a future, an index or a metal, which neither pay nor split."""
    kind = known_kind(key, batch)
    return kind in ("future", "index") or (kind == "forex" and pair_of(key)[0] in METALS)


# Lists


def starts_of(days: pa.ChunkedArray, zone: str) -> list[int]:
    """Return when actions with these ex-dates take effect, in ns: at midnight in UTC or `zone`, whichever is later."""
    dates = pc.floor_temporal(times(days, "").cast(pa.timestamp("ns")), unit="day")
    return list(pc.max_element_wise(times(dates, ""), times(dates, zone or "UTC")).to_pylist())


def listed_actions(picked: Picked, batch: ImportBatch) -> Iterator[Told]:
    """Yield the actions of a table that has a column `action`, or one for each kind. Raises ArchiveError."""
    picked = of_symbol(picked, batch)
    written = stated_times(picked, "ts", batch)
    if (written.length[written.is_read] > NS_PER_DAY).any():  # each would be paid on the first day of its year
        raise ArchiveError(
            "has months, quarters or years in place of ex-dates; list each action with its day, or import such totals"
            " with `quorum import series`",
            code="periods_for_dates",
        )
    days = pa.chunked_array([pa.array(written.local, pa.timestamp("ns"), mask=~written.is_read)])  # local dates count
    batch.used.add("tz")
    keys = instruments(picked, batch, len(days))[0].to_pylist()
    cells = {name: strings(picked[name]).fill_null("") for name in (ROW, "action", "value", *ACTIONS) if name in picked}
    cells |= _plain_amounts(cells, batch)
    for key, at, row in zip(keys, starts_of(days, batch.settings.tz), pa.table(cells).to_pylist(), strict=True):
        place = batch.report.place_of(row.pop(ROW))
        if at is None:
            raise ArchiveError(f"{place}: its date cannot be read; write it as 2024-01-31")
        is_list = "action" in row
        for action, text in [(row["action"], row.get("value", ""))] if is_list else row.items():
            try:
                told = _told(key, at, action.strip().lower().replace("capital_gain", "dividend"), text.strip())
            except ValueError, ArithmeticError:
                raise ArchiveError(
                    f"{place}: {printable(f'{action} {text}')!r} is not a corporate action; write dividend 0.25,"
                    " split 4:1, rename NEW, or delisting with or without a price"
                ) from None
            if is_list or told.value not in (0, told.action == "split"):
                yield told


def _plain_amounts(cells: Picked, batch: ImportBatch) -> Picked:
    """Rewrite amounts such as `$0.25` and `0,25` as plain numbers. Ratios and new symbols stay as they are."""
    read = numbers({name: column for name, column in cells.items() if name not in (ROW, "action")}, batch)
    is_rename = pc.match_substring(cells["action"], "rename", ignore_case=True) if "action" in cells else False
    return {name: pc.coalesce(pc.if_else(is_rename, None, strings(read[name])), cells[name]) for name in read}


def _told(key: str, at: int, action: str, text: str) -> Told:
    if action not in get_args(ActionKind) or (action == "rename" and not text):
        raise ValueError(action)
    if action == "rename":
        return Told(key, at, action, symbol=text if "@" in text else text + re.sub("^[^/@]*", "", key))
    if action == "split":
        new, _, old = re.sub(r"/|[- ]for[- ]", ":", text).partition(":")
        return Told(key, at, action, float(new) / float(old) if old else simplest(float(new or 0)))
    value = float(text or 0)
    return Told(key, at, "bankruptcy" if action == "delisting" and text and not value else action, value)


# Columns beside bars


def note_adjustment(columns: Picked, batch: ImportBatch, *, is_own: bool) -> None:
    """Note in the import report whether the file's daily closes are adjusted for corporate actions."""
    is_known = not is_own or batch.vendor.name == "Yahoo"  # yfinance drops `Adj Close` when it adjusts
    if (is_own and "adjusted_close" in columns) or (
        columns.keys() & ACTIONS[1:3] and not (is_known or _are_computed(columns))
    ):
        batch.report.prices = "unadjusted"
        batch.note("prices are not adjusted for dividends, so a replay pays those that the file shows")
    elif batch.vendor.is_raw:
        batch.report.prices = "raw"
        batch.note("prices are as they were traded, so a replay applies the corporate actions that you import")
    elif is_known or _are_computed(columns):
        batch.report.prices = "adjusted"
        batch.note(f"prices {'are' if is_known else 'look'} adjusted for splits or dividends, so a replay applies none")
    else:
        batch.note(_NOT_SHOWN)


def _are_computed(columns: Picked) -> bool:
    """Return whether closes are finer than any exchange quotes them."""
    close = columns["close"].to_numpy(zero_copy_only=False)
    if "dividend" in columns:
        paid = np.flatnonzero(columns["dividend"].to_numpy() > 0)
        if len(paid) and paid[-1]:
            close = close[: paid[-1]]  # later ones are never adjusted
    with np.errstate(all="ignore"):
        return bool(np.mean(np.abs(np.round(close, 4) - close) > 1.2e-7 * close) > 1 / 3)  # some are 32-bit floats


def _beside(key: str, bars: pa.Table, batch: ImportBatch) -> Iterator[Told]:
    """Yield the actions that one instrument's bars show, except those that their prices include."""
    at = bars["observed_at"].to_numpy()
    close = bars["close"].to_numpy()
    noted = batch.report.unmodeled
    read = {name: bars[name].to_numpy() for name in bars.column_names if name in ACTIONS}
    shown = {name: np.where(np.isfinite(column), column, 0.0) for name, column in read.items()}
    paid, capital_gain, ratios = (shown.get(name, np.zeros(len(at)))[1:] for name in ACTIONS[1:])
    paid = distributions(paid, capital_gain)
    has_adjusted = "adjusted_close" in shown
    starts = np.maximum(at[:-1], bars["number"].to_numpy()[1:])
    differs = np.zeros(len(starts), np.bool_)
    is_stated = (ratios != 0) & (ratios != 1)
    is_long = (at - bars["number"].to_numpy())[1:] > 2 * NS_PER_DAY  # such a bar may open before its split
    if has_adjusted:
        falls, noise = _adjustments(close, shown["adjusted_close"])
        is_split = np.abs(np.log(falls)) > log(LEAST_SPLIT)
        moves = np.abs(falls - 1) > noise
        if "dividend" in shown:
            implied = close[:-1] * (1 - 1 / falls)
            slack = 2 * noise * close[:-1]
            paid = per_new_share(paid, ratios, implied, slack)
            differs = (paid > 0) & ~is_split & (np.abs(paid - implied) > slack + paid / 4)
            differs &= (moves & ~is_split).any()
            paid = np.where(moves | (paid < slack), paid, 0)
        elif np.count_nonzero(moves & ~is_split & (falls < 1)) > 1 + np.count_nonzero(moves) // 10:
            noted[key]["dividends"] = at[1:][moves].tolist()
            batch.report.prices = ""
            del noted[key]["jumps"]
            batch.note(f"{key}: the adjusted close is no multiple of the close, so it tells no dividends or splits")
            return
        else:
            is_paid = moves & (~is_stated if "split" in shown else ~is_split)
            paid = np.where(is_paid, np.round(close[:-1] * (1 - 1 / falls), 6), 0)
        for i in np.flatnonzero(is_split & (paid < close[:-1] / 10)).tolist() if "split" not in shown else ():
            ratios[i] = simplest(falls[i], noise[i])
    else:
        falls = close[:-1] / (np.where(is_long, close[1:], bars["open"].to_numpy()[1:]) + paid)
    worth = paid + close[:-1] * (1 - 1 / np.where(ratios > 0, ratios, 1))  # an inferred split may be such a dividend
    unreal = ~is_stated & (close[:-1] > 0) & is_unreal(worth, close[:-1], bars["low"].to_numpy()[1:])
    unreal &= ~is_long | (worth > close[:-1] / 3)  # a month's rise can hide less
    paid = np.where(unreal, 0, paid)
    ratios = np.where(unreal, 0, ratios)
    if times := starts[differs | unreal].tolist():
        noted[key]["doubtful"] = times
        batch.note(f"{key}: the price or its adjustment contradicts {len(times)} dividends; check {utc(times[0])[:10]}")
    splits = np.flatnonzero((ratios > 0) & (ratios != 1)).tolist() if batch.vendor.name != "Yahoo" else []
    # Many sources list a split, and have divided the earlier prices by it. A small one follows the others.
    clear = {i: shows_split(falls[i], ratios[i]) for i in splits if has_adjusted or is_clear(ratios[i])}
    for i in splits:
        if i not in clear and len(set(clear.values())) != 1:
            noted[key].setdefault("unchecked", []).append(starts.item(i))
        if clear.get(i, not clear or any(clear.values())):
            yield Told(key, starts.item(i), "split", simplest(float(ratios[i])))
    yield from (Told(key, starts.item(i), "dividend", paid.item(i)) for i in np.flatnonzero(paid > 0))


def _of_previous_closes(batch: ImportBatch) -> list[Told]:
    """Return the actions that the `pre_close` of Chinese stocks shows."""
    if shared_calendar(batch) != CHINA:
        return []
    stocks = ((key, bars) for key, bars in by_value(batch.table, "key") if not has_no_actions(key, batch))
    told = [each for key, bars in stocks for each in _ex_rights(key, bars, batch)]
    if told:
        batch.report.prices = batch.report.prices or "unadjusted"
        batch.report.notes = [note for note in batch.report.notes if note != _NOT_SHOWN]
        batch.note("where pre_close is below the last close, a replay books a dividend or a split of that worth")
    return told


def _ex_rights(key: str, bars: pa.Table, batch: ImportBatch) -> Iterator[Told]:
    """Yield what explains each `pre_close` that is below the close before it.

    After days without a bar it may be the close of a row that the file lacks, so such a day is only noted.
    """
    opened = bars["number"].to_numpy()
    last = bars["close"].to_numpy()[:-1]
    stated = bars["pre_close"].to_numpy()[1:]
    fens = np.where(stated > 0, np.round((last - stated) / FEN), 0)
    if not (np.abs(fens) > 1).any() or np.count_nonzero(fens) > 1 + len(fens) / 10:  # both are adjusted, or only one
        return
    is_action = (fens > 0) & (bars_between(CHINA, opened, NS_PER_DAY) == 0)
    starts = np.maximum(bars["observed_at"].to_numpy()[:-1], opened[1:])
    if unexplained := starts[(fens != 0) & ~is_action].tolist():
        batch.report.unmodeled.setdefault(key, {})["ex-rights"] = unexplained
    for i in np.flatnonzero(is_action):
        note_actions_known(key, batch)
        if (ratio := float(last[i] / stated[i])) > LEAST_BONUS:
            yield Told(key, int(starts[i]), "split", simplest(ratio, FEN / 2 / stated[i]))
        else:
            yield Told(key, int(starts[i]), "dividend", round(float(last[i] - stated[i]), 6))


def _unadjusted_splits(bars: pa.Table) -> list[int]:
    """Return when prices that should be adjusted for their splits jump by one. Yahoo's may, weeks from its date."""
    ratios = bars["split"].to_numpy() if "split" in bars.column_names else np.empty(0)
    close = np.abs(bars["close"].to_numpy())
    found = set[int]()
    for i in np.flatnonzero(ratios > 0).tolist():
        near = slice(max(i - NEAR_SPLIT_BARS, 0), i + NEAR_SPLIT_BARS)
        size = abs(log(ratios[i]))
        if is_clear(ratios[i]):
            fits = np.abs(np.abs(np.diff(np.log(close[near]))) - size) < size / 5
            found.update(bars["observed_at"].to_numpy()[near][1:][fits].tolist())
    return sorted(found)


def _adjustments(close: Floats, adjusted: Floats) -> tuple[Floats, Floats]:
    """Return what corporate actions divided the price by before each bar but the first, and the error of rounding."""
    if not (is_known := (adjusted > 0) & (close > 0)).all():
        known = np.maximum.accumulate(np.where(is_known, np.arange(len(close)), is_known.argmax()))
        close, adjusted = (np.where(is_known, each, 1.0)[known] for each in (close, adjusted))
    factors = adjusted / close
    falls = factors[1:] / factors[:-1]
    noise = FLOAT_NOISE + _rounding(adjusted)
    if np.count_nonzero(
        (falls < 1 - noise) & (falls > 1 / LEAST_SPLIT)
    ):  # no dividend does that: closes are rounded too
        noise += _rounding(close)
    return falls, noise


def _rounding(prices: Floats) -> Floats:
    """Return the relative error in the ratio of successive prices, were they rounded to the decimals that they have."""
    step = next((10.0**-n for n in range(2, 7) if (prices.round(n) == prices).all()), 0.0)
    return step / 2 * (1 / prices[1:] + 1 / prices[:-1])
