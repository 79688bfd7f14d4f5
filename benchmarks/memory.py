"""Measure the memory of similar trades: `python -m benchmarks.memory [speed] [gate] [indexes]`.

`speed` exits with status 1 if a lookup takes 1 ms or quiet bars are over 5 % slower. `gate` needs the real bars.
`indexes` runs only on request, and needs usearch, hnswlib and faiss, which Quorum does not depend on.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from functools import partial
from importlib import import_module
from statistics import median
from time import process_time
from typing import Any, cast

import numpy as np
import pyarrow.parquet as pq

from benchmarks.realdata import REAL_DATA
from quorum.agents.desk import Desk
from quorum.agents.frame import BAR, Floats, Frame, Ints
from quorum.agents.memory.nearest import nearest
from quorum.agents.memory.similar import similar
from quorum.agents.memory.situation import DIMENSIONS
from quorum.collector import gc_paused
from quorum.replay.engine import Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.lessons import RagSettings
from quorum.schemas.book.parse import parse_book
from quorum.schemas.codec import encode
from quorum.schemas.events.trades import TradeClosed, TradesRecalled
from quorum.storage.log import NoLog
from quorum.streams.desk.bookhost import BookHost
from tests.agents.memories import fill_memory
from tests.agents.scene import all_of
from tests.simulation.hostile import START, Observer, RandomModels

NAME = "X/USD@x"
TRADES = 100_000
MAX_SLOWDOWN = 1.05
MARKETS = {
    "BTC 2017": "bitfinex_btcusd_1m_2017",
    "BTC 2018": "bitfinex_btcusd_1m_2018",
    "ETH 2018": "bitfinex_ethusd_1m_2018",
}


def book_with(rag: dict[str, Any] | None, bar_s: int = 60) -> Book:
    """Return a book that follows the 20/50 EMA cross and pays 12 bps for a round trip."""
    return parse_book(
        {
            "name": "memory",
            "instruments": [{"id": NAME, "lot_size": "0.00001"}],
            "features": {"bar_s": bar_s},
            "venue": {"taker_bps": 5.0, "max_volume_pct": None},
            "rag": rag,
        }
    )


def minute_bars(opened_at: Ints, columns: list[Floats]) -> Frame:
    """Return a frame of open, high, low, close and volume."""
    ones, closed_at = np.ones_like(opened_at), opened_at + NS_PER_MIN
    values = np.column_stack([*columns, ones * NS_PER_MIN])
    return Frame((NAME,), ones * BAR, ones * 0, opened_at, closed_at, closed_at, values)


def replay(desk: Desk, frame: Frame) -> list[Event]:
    """Return the log of a replay."""
    log = Observer(0)
    list(Engine(desk, SimulatedExchange(desk.book), RandomModels(0), log).run([frame]))
    return log.events


def cpu_ms(work: Callable[[], object]) -> float:
    """Return the processor time of one call."""
    with gc_paused():
        began = process_time()
        work()
        return 1000 * (process_time() - began)


def speed() -> None:
    """Time lookups, snapshots and quiet bars with a full memory."""
    host = BookHost("memory", book_with({}))
    desk = cast("Desk", host.running.desk)
    fill_memory(desk, TRADES, START)
    closed = desk.memory.state.history
    times = [cpu_ms(partial(similar, closed, closed[i].situation.vector, START, RagSettings())) for i in range(1001)]
    typical, slow = np.percentile(times[1:], (50, 99))
    print(f"lookup among {TRADES:,} trades: median {typical:.2f} ms, 99th percentile {slow:.2f} ms")
    saved = host.saved()
    save_ms = cpu_ms(lambda: encode(host.saved()))
    restore_ms = cpu_ms(lambda: host.restore(saved))
    print(f"snapshot: {len(encode(saved)) / 1e6:.1f} MB, {save_ms:.0f} ms to save, {restore_ms:.0f} ms to restore")
    spans = np.arange(2_000_000).reshape(200, -1)
    frames = [minute_bars(START + minutes * NS_PER_MIN, [100 + minutes / 1e4] * 5) for minutes in spans]
    runs = [
        Engine(each, SimulatedExchange(each.book), RandomModels(0), NoLog()).run(frames)
        for each in (Desk(book_with(None)), desk)
    ]
    ratios = []
    for turn in range(len(frames)):  # the price only rises, so the first frame has the only entry
        took = {i: cpu_ms(partial(next, runs[i])) for i in (turn % 2, 1 - turn % 2)}
        ratios.append(took[1] / took[0])
    print(f"{spans.size:,} quiet bars: {100 * (median(ratios) - 1):+.1f} % with the memory (median of 200 spans)")
    if typical >= 1 or median(ratios) > MAX_SLOWDOWN:
        sys.exit("the memory is too slow")


def gate() -> None:
    """Compare the trades that the gate would pass and hold back, in a run that makes them all. Then turn it on."""
    print("| market | bars | would pass | would hold back | with the gate on | PnL off | PnL on |")
    print(f"|---|{'--:|' * 6}")
    for market, file in MARKETS.items():
        path = REAL_DATA / "bars" / f"{file}.parquet"
        if not path.exists():
            print(f"SKIPPED {market}: {path} is missing")
            continue
        table = pq.read_table(path)
        columns = [table[name].to_numpy() for name in ("open", "high", "low", "close", "volume")]
        frame = minute_bars(table["ts"].to_numpy().astype(np.int64) * NS_PER_MS, columns)
        for minutes in (5, 15, 60):
            off, on = (
                replay(Desk(book_with(rag, 60 * minutes)), frame)
                for rag in ({"min_weighted_win_rate": 0}, {"first_trades": None})
            )
            least = RagSettings().min_weighted_win_rate
            held = {e.cause for e in all_of(TradesRecalled, off) if e.win_rate is not None and e.win_rate < least}
            every, gated = all_of(TradeClosed, off), all_of(TradeClosed, on)
            groups = [t for t in every if t.proposal not in held], [t for t in every if t.proposal in held], gated
            totals = (f"{sum(trade.pnl for trade in trades):+,.0f}" for trades in (every, gated))
            print(f"| {' | '.join((market, f'{minutes} min', *map(_mean, groups), *totals))} |")


def _mean(trades: list[TradeClosed]) -> str:
    """Return the mean return in bps with its standard error, and the number of trades."""
    bps = np.array([100 * trade.return_pct for trade in trades])
    return f"{bps.mean():+z.0f} ± {bps.std(ddof=1) / len(bps) ** 0.5:.0f} ({len(bps):,})"


def _scan(vectors: np.ndarray) -> Callable[[np.ndarray], Ints]:
    columns = vectors.T.copy()
    return lambda query: nearest(columns, 0, len(vectors), query, 10, 2**30)


def _searches(vectors: np.ndarray) -> Iterator[tuple[str, Callable[[np.ndarray], Any]]]:
    """Build each index on one thread, and yield its search for ten neighbours."""
    faiss, floats = import_module("faiss"), vectors.astype(np.float32)
    faiss.omp_set_num_threads(1)
    scan = _scan(vectors)
    yield "compiled scan", lambda query: scan(query)[:, 0]
    wide = vectors.astype(np.int32)
    norms = (wide * wide).sum(axis=1)
    yield "numpy, integers", lambda query: np.argpartition(norms - 2 * (wide @ query), 10)[:10]
    flat = faiss.IndexFlatL2(DIMENSIONS)
    flat.add(floats)
    yield "faiss, flat", lambda query: flat.search(query[None].astype(np.float32), 10)[1][0]
    graph = faiss.IndexHNSWFlat(DIMENSIONS, 16)
    graph.hnsw.efConstruction, graph.hnsw.efSearch = 40, 128
    graph.add(floats)
    yield "faiss, HNSW", lambda query: graph.search(query[None].astype(np.float32), 10)[1][0]
    hnsw = import_module("hnswlib").Index("l2", DIMENSIONS)
    hnsw.init_index(len(vectors), M=16, ef_construction=40)
    hnsw.add_items(floats, num_threads=1)
    hnsw.set_ef(128)
    yield "hnswlib", lambda query: hnsw.knn_query(query, 10, num_threads=1)[0][0]
    usearch = import_module("usearch.index").Index(
        ndim=DIMENSIONS, metric="l2sq", dtype="i8", connectivity=16, expansion_add=40, expansion_search=128
    )
    usearch.add(np.arange(len(vectors)), vectors, threads=1)
    yield "usearch", lambda query: usearch.search(query, 10, threads=1).keys


def indexes() -> None:
    """Compare the scan with indexes on 150,000 random vectors, and time it on a million."""
    million = np.random.default_rng(1).normal(0, 12, (10**6, DIMENSIONS)).astype(np.int8)
    vectors, queries = million[:150_000], million[-200:]
    truths, scan = list(map(_scan(vectors), queries)), _scan(million)
    print(
        "| search | build, s | lookup, ms | the ten smallest distances | the same ten trades |\n|---|--:|--:|--:|--:|"
    )
    began = process_time()
    for name, search in _searches(vectors):
        built_s, exact, same = process_time() - began, 0, 0
        took = median(cpu_ms(partial(search, query)) for query in queries)
        for query, truth in zip(queries, truths, strict=True):
            found = search(query).astype(int)
            exact += ((vectors[found].astype(int) - query) ** 2).sum() == truth[:, 1].sum()
            same += set(found) == set(truth[:, 0])
        print(f"| {name} | {built_s:.0f} | {took:.2f} | {exact} of 200 | {same} of 200 |")
        began = process_time()
    print(f"scan of 1,000,000: {median(cpu_ms(partial(scan, q)) for q in queries):.1f} ms")


if __name__ == "__main__":
    parts = {"speed": speed, "gate": gate, "indexes": indexes}
    if set(sys.argv[1:]) - set(parts):
        sys.exit(__doc__)
    for part in sys.argv[1:] or ("speed", "gate"):
        parts[part]()
