"""Fill the same orders on a recorded order book here and in hftbacktest, and find the reason for each difference.

`python -m benchmarks.depth` needs `make .venv-depth/.ready` and the real data. It exits with status 1 if a difference
has no reason; `--each` lists every order. Both read Binance's raw messages themselves, and have no costs or latency.
hftbacktest uses its partial fills and its risk-averse queue. Of a walk it reports only the last fill, whose price and
size depend on all levels before it. Each order is alone in the market, and ends after ten seconds.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import numpy as np
import orjson

from benchmarks.realdata import REAL_DATA
from quorum.agents.common.frame import QUOTE, TRADE, Frame
from quorum.agents.common.order import SIGN
from quorum.archive.importers.run import import_files
from quorum.archive.importers.settings import Settings
from quorum.archive.reader.archive import open_archive
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Instrument
from quorum.schemas.events.execution import OrderFilled, Side
from tests.replay.venue import COIN, book_of, order, send

HERE, RECORDING = Path(__file__).parent, REAL_DATA / "ticks/binance_usdm_btcusdt_20240808.raw.gz"
TICK = Decimal("0.1")
BOOK = book_of((Instrument(id=COIN, lot_size=Decimal("0.001"), tick_size=TICK),))
KINDS = {
    "market, 0.1 BTC": (0.1, None),
    "market, 5 BTC": (5.0, None),
    "market, 25 BTC": (25.0, None),
    "limit at the best, 0.01 BTC": (0.01, 0.0),
    "limit at the best, 1 BTC": (1.0, 0.0),
    "limit $5 behind, 0.1 BTC": (0.1, 5.0),
}
LIFE_NS, UNEXPLAINED = 10 * NS_PER_S, "unexplained"


class Order(NamedTuple):
    """Times in ns. A market order has the limit 0."""

    at: int
    until: int
    side: Side
    quantity: float
    limit: float


class Result(NamedTuple):
    """The filled quantity, and the price, size and time of the last fill."""

    filled: float = 0.0
    price: float = 0.0
    size: float = 0.0
    at: int = 0


def orders_of(frame: Frame) -> Iterator[tuple[str, Order, Order]]:
    """Yield each kind on both sides every ten seconds, and the same order sent just after the next quote."""
    quotes = np.flatnonzero(frame.kind == QUOTE)
    times = frame.occurred_at[quotes]
    for at in range(times.item(0) + LIFE_NS + 1, times.item(-1) - 2 * LIFE_NS, LIFE_NS):
        following = int(times.searchsorted(at))
        for name, (quantity, behind) in KINDS.items():
            for column, side in enumerate(SIGN):
                best = frame.values.item(quotes[following - 1], column)
                limit = 0.0 if behind is None else round(best - SIGN[side] * behind, 1)
                sent = Order(at, at + LIFE_NS, side, quantity, limit)
                yield name, sent, sent._replace(at=times.item(following) + 1)


def fills_of(frame: Frame, sent: Order) -> list[OrderFilled]:
    """Return an order's fills at the simulated exchange."""
    exchange, fills = SimulatedExchange(BOOK), list[OrderFilled]()
    rows = np.flatnonzero((sent.at <= frame.occurred_at) & (frame.occurred_at < sent.until)).tolist()
    exchange.absorb(frame, 0, rows[0])
    send(exchange, order("x", sent.side, str(sent.quantity), limit=str(sent.limit or "")), sent.at)
    for row in rows:
        fills += [each for each in exchange.on_row(frame, row) if isinstance(each, OrderFilled)]
        if fills and not fills[-1].leaves_quantity:
            break
    return fills


def result_of(fills: list[OrderFilled]) -> Result:
    """Return what hftbacktest would report of these fills."""
    filled = float(sum(each.quantity for each in fills))
    return next((Result(filled, float(x.price), float(x.quantity), x.occurred_at) for x in fills[-1:]), Result())


def reason(frame: Frame, sent: Order, fills: list[OrderFilled], theirs: Result, later: Result) -> str:
    """Return why the results differ, each reason with its test. `later` is the peer's after the next quote."""
    ours, side = result_of(fills), SIGN[sent.side]
    rested = any(each.liquidity == "maker" for each in fills)
    for other, why in ((theirs, "same"), (later, "next quote")):
        if ours[:2] == other[:2] and (ours.at == other.at if rested else ours.size == other.size):
            return why
    if not sent.limit:
        reach = (100 - (side > 0)) * TICK  # a buy counts the best price as a tick
        near = [each for each in fills if abs(each.price - fills[0].price) <= reach]
        return "100 ticks" if result_of(near)[:3] == later[:3] else UNEXPLAINED
    if ours.filled >= later.filled and ours.at <= later.at:
        return UNEXPLAINED
    is_then = frame.occurred_at == later.at
    traded, quoted = frame.values[is_then & (frame.kind == TRADE)], frame.values[is_then & (frame.kind == QUOTE)]
    through = traded[side * (sent.limit - traded[:, 0]) > 0]
    if len(through) and through[0, 2] == side:
        return "aggressor"
    is_crossed = len(through) or (side * (sent.limit - quoted[:, int(side > 0)]) >= 0).any()
    return "size" if is_crossed and through[:, 1].sum() < sent.quantity else UNEXPLAINED


def main() -> None:
    """Print a Markdown table with the number of orders by kind and reason."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--each", action="store_true", help="print both results of every order")
    is_verbose, peer = parser.parse_args().each, HERE.parent / ".venv-depth/bin/python"
    if not (RECORDING.is_file() and peer.exists()):
        sys.exit("run `make .venv-depth/.ready`, and set QUORUM_DATA as benchmarks/README.md describes")
    with TemporaryDirectory() as folder:
        archive, file = Path(folder, "archive"), Path(folder, "orders.json")
        list(import_files([RECORDING], archive, Settings(instrument=COIN, depth=100)))
        frame = Frame.joined(open_archive(archive, BOOK).frames(), (COIN,))
        orders = list(orders_of(frame))
        file.write_bytes(orjson.dumps([tuple(each) for _, *both in orders for each in both]))
        command = peer, HERE / "peers/depth_hftbacktest.py", RECORDING, file
        subprocess.run(command, check=True, stdout=sys.stderr)  # noqa: S603
        results = [Result(*each) for each in orjson.loads(file.read_bytes())]
    counts = Counter[tuple[str, str]]()
    for (name, sent, _), theirs, later in zip(orders, results[::2], results[1::2], strict=True):
        why = reason(frame, sent, fills := fills_of(frame, sent), theirs, later)
        counts[name, why] += 1
        if is_verbose or why == UNEXPLAINED:
            print(f"{why}: {sent}\n  Quorum      {result_of(fills)}\n  hftbacktest {theirs}\n  sent later  {later}")
    reasons = dict.fromkeys(("same", *sorted(why for _, why in counts)))
    print(f"| orders | {' | '.join(reasons)} |\n|---|{'--:|' * len(reasons)}")
    for name in KINDS:
        print(f"| {name} | {' | '.join(str(counts[name, why]) for why in reasons)} |")
    sys.exit(UNEXPLAINED in reasons)


if __name__ == "__main__":
    main()
