"""Finds the open, high, low and close of bars, and says in the report which of them the file did not state."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Mask
from quorum.archive.layout import SPREADS, by_value
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_names import OHLC
from quorum.importers.files.numbers import is_blank
from quorum.schemas.base import NS_PER_DAY

_FILLS = "which also stands for the open, high and low, so orders fill at the next close and stops see only closes"


def bar_prices(columns: Picked, written: Picked, batch: ImportBatch) -> Picked:
    """Return the open, high, low and close of imported bars. `written` has the columns as the file wrote them.

    If the file lacks plain prices, use adjusted prices, midpoints, bids or asks, or else the close for all four.
    If it has bids and asks, also return their `spreads`.
    """
    names = {price: price if price in columns else f"adjusted_{price}" for price in OHLC}
    if columns.keys() >= set(names.values()):
        found = {price: columns[name] for price, name in names.items()}
        if not (np.asarray(found["high"]) > 0).all():
            found = _completed(found, [written[names[price]] for price in OHLC[:3]], columns, batch)
    elif quoted := [side for side in ("bid", "ask") if all(f"{side}_{price}" in columns for price in OHLC)]:
        found = {p: pc.divide(pc.add(columns[f"{quoted[0]}_{p}"], columns[f"{quoted[-1]}_{p}"]), 2) for p in OHLC}
        if len(quoted) == 1:
            batch.note(f"prices are the {quoted[0]}s, which show no spread, so add it to the book's costs")
    else:
        batch.note(f"the bars have only a close, {_FILLS}")
        for key in pc.unique(columns["key"]).to_pylist():
            batch.report.unmodeled.setdefault(key, {})["only closes"] = []
        found = dict.fromkeys(OHLC, columns[names["close"]])
    return found | _spreads(columns, batch)


def _spreads(columns: Picked, batch: ImportBatch) -> Picked:
    """Return the column `spreads` if the file has a bid and an ask. Those of the close stand for any that it lacks."""
    quoted = [price for price in OHLC if columns.keys() >= {f"bid_{price}", f"ask_{price}"}]
    if "close" not in quoted:
        return {}
    stated = [price if price in quoted else "close" for price in OHLC]
    bids, asks = (np.column_stack([columns[f"{side}_{price}"] for price in stated]) for side in ("bid", "ask"))

    # A blank or a zero is no quote. The two sides are sampled apart, so they may cross, which no order could exploit.
    is_unknown = ~(np.isfinite(asks - bids) & (bids != 0) & (asks != 0)).all(axis=1)
    spreads = np.maximum(asks - bids, 0.0)[~is_unknown]
    offsets = pa.array(np.append(0, np.cumsum(~is_unknown)) * len(OHLC), pa.int32())
    batch.note("the bars have a bid and an ask: strategies see one price, purchases pay the ask, and sales get the bid")
    return {SPREADS.name: pa.ListArray.from_arrays(offsets, spreads.ravel(), SPREADS.type, mask=pa.array(is_unknown))}


def _completed(prices: Picked, cells: list[pa.ChunkedArray], columns: Picked, batch: ImportBatch) -> Picked:
    """Fill in the close where the `cells` of open, high and low are all blank or 0, as in an index's early years."""
    is_bare: Mask = np.asarray(prices["close"]) > 0
    for price, written in zip(OHLC, cells, strict=False):
        is_bare &= is_blank(written).to_numpy() | (np.asarray(prices[price]) == 0)
    if not is_bare.any():
        return prices
    batch.note(f"{is_bare.sum():,} bars have only a close, {_FILLS}")
    bare = pa.table({name: columns[name] for name in ("key", "observed_at")}).filter(is_bare).drop_null()
    for key, rows in by_value(bare, "key"):
        at = rows["observed_at"].to_numpy()
        firsts = np.unique(at // NS_PER_DAY, return_index=True)[1]
        batch.report.unmodeled.setdefault(key, {})["some closes"] = at[firsts].tolist()
    return {price: pc.if_else(is_bare, prices["close"], column) for price, column in prices.items()}
