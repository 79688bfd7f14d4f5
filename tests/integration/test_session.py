"""A session on a real broker is audited, explained and compared from its lake alone."""

import json
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from decimal import Decimal
from itertools import count
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quorum.books.files import load_book
from quorum.connectors.store.opening import open_store
from quorum.research.run import Run
from quorum.runs.log import DERIVED_TOPICS
from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import BarClosed, TradeTicked
from quorum.schemas.wire import key_of
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka
from tests.support.cli.commands import quorum
from tests.support.integration.lakes import archiving, behind
from tests.support.integration.session import Session, sample_events, write_live_book
from tests.support.integration.venues import NO_BACKLOG
from tests.support.s3 import on_servers

BARS = 400
TOO_EARLY = 2, 3
"""Exit codes of an audit whose lake has no journal yet, or no complete entry. A damaged lake gives 1."""


def with_contradictions(events: Iterator[Event]) -> Iterator[Event]:
    """Repeat every fiftieth bar at ten times its price."""
    bars = count(1)
    for event in events:
        yield event
        if isinstance(event, BarClosed) and next(bars) % 50 == 0:
            wrong = {name: getattr(event, name) * 10 for name in ("open", "high", "low", "close")}
            yield msgspec.structs.replace(event, **wrong)


def orders(run: Path) -> list[str]:
    return [json.loads(line)["id"] for line in (run / "log" / "orders.jsonl").read_bytes().splitlines()]


def caveats(run: Path) -> list[str]:
    """Return a run's caveats, without those about votes that a busy machine has made late."""
    found: list[str] = json.loads((run / "summary.json").read_bytes())["caveats"]
    return [each for each in found if not each.startswith(("The model ", "The fallback "))]


@pytest.mark.nightly
def test_an_archived_session_is_the_one_on_kafka(kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ENVIRONMENT + "BOOTSTRAP", kafka.bootstrap)
    monkeypatch.setenv(ENVIRONMENT + "NAMESPACE", kafka.namespace)
    path = tmp_path / "btc.yaml"
    lake = tmp_path / "lake"
    book = write_live_book(path, "btc")
    session = Session(kafka, tmp_path)
    session.books.append(path)
    try:
        with archiving(kafka, open_store(str(lake)), every_s=1.0):
            session.start("live")
            session.wait_for_clocks(book)
            events = with_contradictions(sample_events(book, BARS))
            while session.send_events(events, pause_s=0.01, limit=50):
                session.wait_until_processed(book)  # an order fills only on bars that come after it
            session.wait_until_settled(book)
            session.close()  # no more records are written
            session.wait_for("all is archived", lambda: not behind(kafka, str(lake)))
    finally:
        session.close()
    assert quorum("books", "export", "btc", "--out", tmp_path / "live").code == 0

    assert quorum("books", "export", "btc", "--lake", lake, "--out", tmp_path / "again").code == 0
    assert orders(tmp_path / "live")
    for topic in DERIVED_TOPICS:
        live, archived = ((tmp_path / run / "log" / f"{topic}.jsonl").read_bytes() for run in ("live", "again"))
        assert archived.startswith(live), topic
    assert (tmp_path / "live" / "log" / "portfolio.jsonl").read_bytes(), "something was filled"
    assert "were simulated" in quorum("audit", lake).out

    other = quorum("replay", path, "--archive", lake, "--out", tmp_path / "other", "--no-report")
    assert other.code == 0, other
    session_found, left_out = caveats(tmp_path / "other")
    assert "`quorum compare LAKE --archive LAKE`" in session_found
    assert left_out.endswith(f": {BARS // 50} conflict.")
    assert quorum("audit", tmp_path / "other").code == 0

    changed = quorum("replay", lake, "--set", "risk.order_pct=5")
    assert changed.code == 0, changed
    assert "First difference: " in changed.out


OWN = """
name: own
currency: USD
cash: 100000
instruments: [{id: S/USD@x, lot_size: 0.0001, tick_size: 0.01}]
strategy: {rule: none}
risk: {order_pct: 5, manual_trades: true, max_position_pct: 25, max_exposure_pct: 50, max_orders_per_day: 9}
breakers:
  {max_drawdown_pct: 20, max_daily_loss_pct: 2, flash_move_pct: 5, max_losing_streak: 8, max_rejected_orders_pct: 25}
accounts:
  x: {kind: own, max_order_notional: 10000, max_position_notional: 10000, max_orders_per_day: 9, max_daily_loss: 1000}
"""


def stamp() -> dict[str, Any]:
    now = time.time_ns()
    return {"id": f"event-{now}", "key": "S/USD@x", "occurred_at": now, "observed_at": now}


@on_servers("seaweedfs")
def test_a_bucket_gives_back_the_one_real_fill_without_a_broker(
    kafka: Kafka, s3_lake: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The ticks are so small that a simulated exchange would fill the order in many parts."""
    monkeypatch.setenv(ENVIRONMENT + "BOOTSTRAP", kafka.bootstrap)
    monkeypatch.setenv(ENVIRONMENT + "NAMESPACE", kafka.namespace)
    (path := tmp_path / "own.yaml").write_text(OWN)
    book = load_book(path)
    store = open_store(s3_lake)
    with closing(Session(kafka, tmp_path, NO_BACKLOG)) as session, ExitStack() as stack:

        def tick() -> None:
            session.send_unchanged(TradeTicked(**stamp(), price=100.0, size=0.1))

        def has_ordered() -> bool:
            tick()
            return any(KafkaLog(kafka).events("orders", "own"))

        session.books.append(path)
        session.start("live", "--processes", "1")
        session.wait_for_clocks(book)
        tick()
        session.wait_until_processed(book)
        assert (
            sent := quorum("control", "trade", "own", "S/USD@x", "long", "--stop", "95", "--wait", "120")
        ).code == 0, sent
        session.wait_for("the book has ordered", has_ordered)
        order = next(KafkaLog(kafka).events("orders", "own"))
        amounts = {"quantity": Decimal(50), "price": Decimal(100), "fee": Decimal(0), "leaves_quantity": Decimal(0)}
        fill = OrderFilled(**stamp() | amounts, book="own", order=order.id, side="buy")
        session.send("fills", encode(fill), key_of(fill))
        tick()
        session.wait_until_processed(book)

        # The archiver starts only now, because each of the commands below reads every segment that it has written.
        stack.enter_context(archiving(kafka, store, every_s=2.0))
        session.wait_for("the lake has a complete entry", lambda: quorum("audit", s3_lake).code not in TOO_EARLY)
        assert (meanwhile := quorum("audit", s3_lake)).code == 0, meanwhile
        session.close()
        session.wait_for("all is archived", lambda: not behind(kafka, s3_lake))
    monkeypatch.setenv(ENVIRONMENT + "BOOTSTRAP", "127.0.0.1:1")

    audited = quorum("audit", s3_lake, "--book", "own")
    assert audited.code == 0, audited
    assert "its fills (1) were reported by the book's executor" in audited.out
    assert [(x["quantity"], x["price"], x["fee"]) for x in Run(s3_lake).fills.to_pylist()] == [(50, 100, 0)]
    for command, *options in (["explain"], ["compare"], ["replay", "--set", "risk.order_pct=1"]):
        assert (result := quorum(command, s3_lake, *options)).code == 0, result
    name = next(store.list("raw/orders/")).key
    store.delete(name)
    damaged = quorum("audit", s3_lake)
    assert (damaged.code, f"{name} is missing" in damaged.err) == (1, True)
