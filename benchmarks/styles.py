"""Compare what the execution styles cost and how much they fill, on real Binance BTC/USDT bars and ticks.

Every style gets the same entries, long and short in turn at fixed times, through the real desk and the simulated
exchange. `python -m benchmarks.styles` prints costs in basis points of the approved notional.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
import pyarrow.parquet as pq

from benchmarks.realdata import REAL_DATA
from quorum.agents.common.order import SIGN
from quorum.agents.desk import Desk
from quorum.agents.frame import BAR, QUOTE, TRADE, Floats, Frame
from quorum.replay.engine import Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.decisions import TradeApproved, TradeProposed
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from tests.simulation.hostile import Observer, RandomModels, Row, frame_of

NAME = "BTC/USDT@binance"
STYLES = {
    **{style: {"style": style} for style in ("market", "limit", "post_only", "chase")},
    "chase, then cross": {"style": "chase", "then": "cross"},
    "twap": {"style": "twap"},
}
HELD_STEPS = 8
"""Steps from an entry to its exit. What did not fill is valued at the price then."""


def bars() -> Iterator[Row]:
    """Yield 44 days of one-minute bars."""
    for bar in pq.read_table(REAL_DATA / "bars" / "binance_btcusdt_1m_20251218_20260131.parquet").to_pylist():
        end = int(bar["ts"].timestamp()) * NS_PER_S + NS_PER_MIN
        values = (bar["open"], bar["high"], bar["low"], bar["close"], bar["volume"], NS_PER_MIN)
        yield Row(end, BAR, 0, end - NS_PER_MIN, end, values)


def ticks() -> Iterator[Row]:
    """Yield 11 minutes of trades and quotes, at the times at which they were received."""
    for day in ("20240808", "20240809"):
        for t in pq.read_table(REAL_DATA / "ticks" / f"binance_spot_btcusdt_{day}_trades.parquet").to_pylist():
            yield Row(t["recv_ns"], TRADE, 0, t["trade_id"], t["recv_ns"], (t["price"], t["size"], 0, 0, 0, 0))
        for q in pq.read_table(REAL_DATA / "ticks" / f"binance_spot_btcusdt_{day}_bookticker.parquet").to_pylist():
            values = (q["bid_px"], q["ask_px"], q["bid_sz"], q["ask_sz"], 0, 0)
            yield Row(q["recv_ns"], QUOTE, 0, q["update_id"], q["recv_ns"], values)


def requests(frame: Frame, every_ns: int, held_ns: int) -> Iterator[TradeRequested]:
    """Yield entries whose stops are out of reach, each followed by its exit."""
    times = frame.observed_at
    for n, start in enumerate(range(times.item(0) + every_ns + 1, times.item(-1) - every_ns, every_ns)):
        price = frame.values.item(int(times.searchsorted(start)) - 1, 0)
        entry = {"target": "short" if n % 2 else "long", "stop_price": price * (1.2 if n % 2 else 0.8)}
        for at, terms in ((start, entry), (start + held_ns, {"target": "flat"})):
            fields: dict[str, Any] = {"id": str(at), "occurred_at": at, "observed_at": at, **terms}
            yield TradeRequested(key="styles", operator="benchmark", instrument=NAME, **fields)


def replay(frame: Frame, execution: dict[str, Any], every_s: int) -> list[Event]:
    """Return the log of a book that enters with 0.01 BTC at regular times."""
    book = parse_book(
        {
            "name": "styles",
            "instruments": [{"id": NAME, "lot_size": "0.00001"}],
            "strategy": {"mode": "advisory", "rule": "none"},
            "risk": {"manual_trades": True, "order_quantity": "0.01"},
            "execution": execution,
            "venue": {"maker_bps": 2.0, "taker_bps": 5.0},
        }
    )
    log, commands = Observer(0), requests(frame, every_s * NS_PER_S, HELD_STEPS * execution["interval_s"] * NS_PER_S)
    list(Engine(Desk(book), SimulatedExchange(book), RandomModels(0), log).run([frame], commands))
    return log.events


def costs(events: Sequence[Event]) -> Floats:
    """Return a row per entry: percent filled and filled as a maker, then price, fee and missed move in bps."""
    rows, children, side, price, quantity = [np.zeros(5)], set[str](), 0, 1.0, 1.0
    for event in events:
        if isinstance(event, TradeApproved) and not event.reduce_only:
            side, price, quantity = SIGN[event.side], float(event.price), float(event.quantity)
            rows.append(np.zeros(5))
        elif isinstance(event, OrderRequested) and event.role == "entry":
            children.add(event.id)
        elif isinstance(event, OrderFilled) and event.order in children:
            share, fee = float(event.quantity) / quantity, float(event.fee) / (price * quantity)
            paid = share * side * (float(event.price) / price - 1)
            rows[-1][:4] += share, share * (event.liquidity == "maker"), paid, fee
        elif isinstance(event, TradeProposed) and event.target == "flat" and side:
            rows[-1][4], side = (1 - rows[-1][0]) * side * (event.price / price - 1), 0
    return np.array([row * (100, 100, 1e4, 1e4, 1e4) for row in rows[1:]])


def main() -> None:
    """Print a Markdown table for each kind of data."""
    for title, rows, interval_s, every_s, offset_bps in (("bars", bars, 60, 1800, 1.0), ("ticks", ticks, 1, 10, 0.0)):
        frame = frame_of(list(rows()), (NAME,))
        print(f"\n| {title} | entries | filled | as maker | price | fee | missed | total |\n|---|{'--:|' * 7}")
        for name, style in STYLES.items():
            table = costs(replay(frame, {**style, "interval_s": interval_s, "offset_bps": offset_bps}, every_s))
            (filled, maker, *parts), total = table.mean(axis=0), table[:, 2:].sum(axis=1)
            cells = name, f"{len(table):,}", f"{filled:.0f} %", f"{maker:.0f} %", *(f"{part:z.1f}" for part in parts)
            print(f"| {' | '.join(cells)} | {total.mean():.1f} ± {total.std(ddof=1) / len(total) ** 0.5:.1f} |")


if __name__ == "__main__":
    main()
