"""Finds the open, high, low and close of bars, and says in the report which of them the file did not state."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Mask
from quorum.archive.layout import by_value
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_names import OHLC
from quorum.importers.files.numbers import is_blank
from quorum.schemas.base import NS_PER_DAY

_FILLS = "which also stands for the open, high and low, so orders fill at the next close and stops see only closes"


def bar_prices(columns: Picked, written: Picked, batch: ImportBatch) -> Picked:
    """Return the open, high, low and close of imported bars. `written` has the columns as the file wrote them.

    If the file lacks plain prices, use adjusted prices, midpoints, bids or asks, or else the close for all four.
    """
    names = {price: price if price in columns else f"adjusted_{price}" for price in OHLC}
    if columns.keys() >= set(names.values()):
        found = {price: columns[name] for price, name in names.items()}
        if not (np.asarray(found["high"]) > 0).all():
            found = _completed(found, [written[names[price]] for price in OHLC[:3]], columns, batch)
    elif quoted := [side for side in ("bid", "ask") if all(f"{side}_{price}" in columns for price in OHLC)]:
        found = {p: pc.divide(pc.add(columns[f"{quoted[0]}_{p}"], columns[f"{quoted[-1]}_{p}"]), 2) for p in OHLC}
        which = "midpoints of bid and ask" if len(quoted) > 1 else f"{quoted[0]}s"
        batch.note(f"prices are the {which}; the spread is not stored, so add it to the book's costs")
    else:
        batch.note(f"the bars have only a close, {_FILLS}")
        for key in pc.unique(columns["key"]).to_pylist():
            batch.report.unmodeled.setdefault(key, {})["only closes"] = []
        return dict.fromkeys(OHLC, columns[names["close"]])
    return found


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
