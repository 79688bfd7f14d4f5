"""Random orders and prices for the simulated exchange."""

from collections import defaultdict
from collections.abc import Sequence
from decimal import Decimal
from itertools import pairwise
from random import Random
from typing import Any, NamedTuple

import msgspec
from hypothesis import strategies as st

from quorum.market.frame import BAR, QUOTE, TRADE, Frame
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.events.execution import (
    OrderRequested,
    Side,
)
from tests.support.replay.venue import Command, Row, book_of, cancel, frame_of, guard, ns, order

STEP = Decimal("0.5")
INSTRUMENTS = (
    Instrument(id="COIN/USD@sim", lot_size=Decimal("0.1"), tick_size=STEP, min_notional=Decimal(10)),
    Instrument(id="SPOT/USD@sim", lot_size=Decimal("0.5"), tick_size=STEP, min_notional=Decimal(10), shortable=False),
)
IDS = tuple(instrument.id for instrument in INSTRUMENTS)


class Case(NamedTuple):
    """A market, the commands sent after each row, and the cuts between frames."""

    venue: dict[str, Any]
    rows: list[Row]
    commands: dict[int, list[Command]]
    cuts: list[int]

    @property
    def book(self) -> Book:
        return book_of(INSTRUMENTS, **self.venue)

    @property
    def frames(self) -> list[Frame]:
        edges = [0, *self.cuts, len(self.rows)]
        return [frame_of(self.rows[a:b], IDS) for a, b in pairwise(edges) if a < b]


def case_of(seed: int, row_count: int, order_count: int) -> Case:
    """Build a case from a seed, which is much faster than drawing each value; the counts still shrink."""
    rng = Random(seed)
    venue = {
        "maker_bps": rng.choice([-1.0, 2.0]),
        "taker_bps": rng.choice([0.0, 7.5]),
        "slippage_bps": rng.choice([0.0, 30.0]),
        "latency_ms": rng.choice([0, 1000, 70_000]),
        "max_volume_pct": rng.choice([None, 10.0]),
        "stop_overrun_pct": rng.choice([0.0, 50.0, 100.0]),
    }
    kinds = rng.choice([[BAR], [TRADE], [QUOTE], [TRADE, QUOTE], [BAR, TRADE, QUOTE]])
    rows: list[Row] = []
    now = 60.0
    for _ in range(row_count):
        now += rng.choice([0.0, 0.5, 1.0, 30.0, 60.0])
        rows.append(_row(rng, kinds, now))
    rows.sort(key=lambda row: row.observed_at)
    commands: dict[int, list[Command]] = defaultdict(list)
    for i in range(order_count):
        after = rng.randrange(row_count)
        orders = _protected(rng, f"o{i}") if rng.random() < 0.4 else [_order(rng, f"o{i}")]
        commands[after] += orders
        for sent in orders:
            if rng.random() < 0.3:
                commands[rng.randint(after, row_count)].append(cancel(sent.id, sent.instrument))
    cuts = sorted(rng.choices(range(row_count), k=3))
    return Case(venue, rows, dict(commands), cuts)


def _row(rng: Random, kinds: Sequence[int], occurred_s: float) -> Row:
    kind = rng.choice(kinds)
    low, a, b, high = sorted(rng.randint(190, 210) / 2 for _ in range(4))
    size = rng.choice([0.4, 3.0, 20.0, 1000.0])
    if kind == BAR:
        first, last = rng.choice([(a, b), (b, a)])
        values = (first, high, low, last, size, 60.0 * NS_PER_S)
    elif kind == TRADE:
        values = (a, size, 0.0, 0.0, 0.0, 0.0)
    else:
        values = (a, b, size, 10.0, 0.0, 0.0)
    return Row(kind, occurred_s, values, rng.randrange(2), rng.choice([0.0, 0.0, 0.5, 30.0]))


def _order(rng: Random, name: str) -> OrderRequested:
    price = str(Decimal(rng.randint(190, 210)) / 2)
    kind = rng.choice(["market", "limit", "stop", "take_profit"])
    return order(
        name,
        rng.choice(["buy", "sell"]),
        rng.choice(["0.5", "1", "4", "0.3"]),
        limit=price if kind == "limit" else None,
        stop=price if kind == "stop" else None,
        take_profit=price if kind == "take_profit" else None,
        reduce=rng.random() < 0.4,
        expires_s=rng.choice([None, None, None, 400.0]),
        instrument=rng.choice(IDS),
    )


def _protected(rng: Random, name: str) -> list[OrderRequested]:
    """Return an entry with a stop and a take_profit, each at a distance or at a price the market may have passed."""
    sides: list[Side] = ["buy", "sell"]
    side, other = rng.sample(sides, 2)
    above, below = (
        rng.choice([f"{rng.randint(190, 210) / 2}", f"{rng.randint(1, 8) / 2} {rng.choice(['away', '%'])}"])
        for _ in range(2)
    )
    limit, trigger = (rng.choice([None, None, f"{rng.randint(190, 210) / 2}"]) for _ in range(2))
    quantity = rng.choice(["0.5", "1", "4"])
    where = rng.choice(IDS)
    entry = order(
        name, side, quantity, limit=limit, stop=trigger, most=rng.choice([None, "120", "410"]), instrument=where
    )
    entry = msgspec.structs.replace(entry, expires_at=rng.choice([0, 0, ns(900) - 1]))
    stop = guard(f"{name}s", other, quantity, stop=below, entry=name, instrument=where)
    target = guard(f"{name}t", other, quantity, take_profit=above, entry=name, instrument=where)
    return [entry, stop, target]


cases = st.builds(
    case_of,
    seed=st.integers(0, 2**32),
    row_count=st.integers(20, 80),
    order_count=st.integers(5, 25),
)
