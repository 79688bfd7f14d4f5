"""A session on Kafka with missing ticks, a pause, delays, higher fees and worse fills: each shows in its own part."""

import math
import sys
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest

from quorum.books.files import load_book
from quorum.ledger.money import exact
from quorum.research.gap.chain import split_gap
from quorum.runs.rundir import RunDir
from quorum.schemas.base import market_id
from quorum.schemas.events.control import BookPaused, BookResumed
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import TradeTicked
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import export
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.cli.commands import quorum
from tests.support.integration.session import Session
from tests.support.integration.venues import JOURNAL_TIME
from tests.support.replay.archives import BTC, Row, archive, trade
from tests.support.research.gap.planted import command

pytestmark = pytest.mark.nightly

BOOK = f"""
name: btc
instruments: [{{id: {BTC}}}]
features: {{bar_s: 1, ema_fast: 2, ema_slow: 3}}
strategy: {{mode: advisory}}
risk: {{order_pct: 10.0, max_position_pct: 25.0, max_exposure_pct: 100.0}}
venue: {{latency_ms: 5, taker_bps: 2, slippage_bps: 1}}
"""
WORSE_VENUE = f"""
{JOURNAL_TIME}
from msgspec.structs import replace
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.streams.workers.paper import account
account.SimulatedExchange = lambda book: SimulatedExchange(
    replace(book, venue=replace(book.venue, latency_ms=400, taker_bps=7.0, slippage_bps=4.0))
)
"""
TICKS = 500
MISSING = range(200, 260)
PAUSED = range(330, 400)


def feed(session: Session) -> Iterator[Row]:
    """Send ten ticks a second of a wave that lasts eight seconds, and yield them all, sent or not."""
    for n in range(TICKS):
        now = time.time_ns()
        price = round(10_000 + 30 * math.sin(n * math.tau / 80), 2)
        yield trade(BTC, n, now, price, size=100.0, side=0)
        if n in (PAUSED.start, PAUSED.stop):
            session.send_unchanged(command(BookPaused if n in PAUSED else BookResumed, now))
        if n not in MISSING:
            name = market_id(BTC, "trade", n)
            session.send_unchanged(
                TradeTicked(id=name, key=BTC, occurred_at=now, observed_at=now, price=price, size=100)
            )
        time.sleep(0.1)


def test_each_planted_effect_shows_in_its_own_part(kafka: Kafka, tmp_path: Path) -> None:
    path = tmp_path / "btc.yaml"
    run = tmp_path / "live"
    session = Session(kafka, tmp_path, WORSE_VENUE)
    path.write_text(BOOK)
    session.books.append(path)
    try:
        session.start("live")
        book = load_book(path)
        session.wait_for_clocks(book)
        feeding = feed(session)
        ticks = list(islice(feeding, 2))
        session.wait_until_processed(book)
        ticks += feeding
        session.wait_until_settled(book)
    finally:
        session.close()
    export(KafkaLog(kafka), "btc", run)
    reference = archive(tmp_path / "archive", trades=ticks)
    sys.stdout.write(quorum("compare", run, "--archive", reference).out)

    gap = split_gap(run, reference)
    steps = {step.name: step for part in gap.parts.values() for step in part.steps if step.orders}
    unplanted = {"input_delays", "verdict_delays"}  # Kafka and the strategy's worker take time too
    assert set(steps) - unplanted == {"data", "commands", "order_delays", "fee_rates", "prices"}
    assert gap.market_events
    assert gap.market_events.only_reference == len(MISSING)
    assert steps["data"].orders[0].at >= ticks[MISSING.start][2]
    assert steps["commands"].orders[0].at >= ticks[PAUSED.start][2]

    fills = list(RunDir(run).events("journal", OrderFilled))
    notional = sum(fill.price * fill.quantity for fill in fills)
    assert float(gap.parts["fees"].amount / notional) == pytest.approx(-5e-4, rel=0.05)
    assert float(gap.parts["fills"].amount / notional) == pytest.approx(-3e-4, rel=0.05)
    last = exact(ticks[-1][4])
    profit = sum((x.quantity if x.side == "buy" else -x.quantity) * (last - x.price) - x.fee for x in fills)
    assert gap.backtest + sum(part.amount for part in gap.parts.values()) == profit
