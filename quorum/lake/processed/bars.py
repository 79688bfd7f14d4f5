"""Builds bars from trades. The worker and the batch builder share this rule.

A trade belongs to the bar of its `occurred_at` if it was observed before the bar is published, `LATENESS_NS` after its
end. Bars therefore depend only on the trades, not on who builds them or when, and there is no look-ahead.
"""

from math import fsum

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.layout import SCHEMAS
from quorum.schemas.base import NS_PER_HOUR, NS_PER_MIN, NS_PER_S

INTERVALS: dict[str, int] = {"1m": NS_PER_MIN, "5m": 5 * NS_PER_MIN, "1h": NS_PER_HOUR}
"""Length in ns by name."""
LATENESS_NS = 5 * NS_PER_S
"""How long a bar waits for trades after its end. It is observed then, and trades observed later are not part of it."""
TRADE_COLUMNS = ("key", "number", "occurred_at", "observed_at", "price", "size")
"""Archive columns of trades that the rule reads."""


def bars_of(trades: pa.Table, interval_ns: int) -> pa.Table:
    """Build the bars of trades given in `TRADE_COLUMNS`, in any order. Intervals without trades have no bar.

    If several trades have the same key and number, the one observed first counts. A bar's open and close are its first
    and last trade by (`occurred_at`, `number`); its volume is the exactly rounded sum of the sizes. The result has the
    columns of `SCHEMAS["bars"]`, and is sorted by time, then instrument.
    """
    names = pc.unique(trades["key"].cast(pa.string())).sort()
    key = pc.index_in(trades["key"].cast(pa.string()), names).to_numpy()
    columns = {name: trades[name].to_numpy() for name in TRADE_COLUMNS[1:]}
    number = columns["number"]
    occurred = columns["occurred_at"]
    observed = columns["observed_at"]
    first = np.lexsort((occurred, observed, number, key))
    is_first = np.ones(len(first), bool)
    is_first[1:] = (np.diff(key[first]) != 0) | (np.diff(number[first]) != 0)
    rows = first[is_first]
    rows = rows[~is_late(occurred[rows], observed[rows], interval_ns)]
    opened = occurred - occurred % interval_ns
    rows = rows[np.lexsort((number[rows], occurred[rows], key[rows], opened[rows]))]
    if not len(rows):
        return SCHEMAS["bars"].empty_table()
    starts = np.flatnonzero(np.diff(opened[rows], prepend=-1) | np.diff(key[rows], prepend=-1))
    ends = np.append(starts[1:], len(rows))
    price = columns["price"][rows]
    size = columns["size"][rows].tolist()
    closed = opened[rows][starts] + interval_ns
    bars = {
        "key": names.take(pa.array(key[rows][starts])).dictionary_encode(),
        "number": opened[rows][starts],
        "occurred_at": closed,
        "observed_at": closed + LATENESS_NS,
        "open": price[starts],
        "high": np.maximum.reduceat(price, starts),
        "low": np.minimum.reduceat(price, starts),
        "close": price[ends - 1],
        "volume": [fsum(size[lo:hi]) for lo, hi in zip(starts.tolist(), ends.tolist(), strict=True)],
        "interval_ns": np.full(len(starts), interval_ns),
    }
    return pa.table(bars, schema=SCHEMAS["bars"])


def is_late(
    occurred_at: npt.NDArray[np.int64], observed_at: npt.NDArray[np.int64], interval_ns: int
) -> npt.NDArray[np.bool_]:
    """Return for each trade whether it arrived too late for its bar: `LATENESS_NS` or more after the bar's end."""
    waits_until = occurred_at - occurred_at % interval_ns + interval_ns + LATENESS_NS
    return observed_at >= waits_until
