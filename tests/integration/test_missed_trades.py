"""`quorum venue check --missed-trades` writes to either kind of log, and only in the executor's place."""

import time
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
import yaml
from typer.testing import CliRunner

from quorum.books.files import load_book
from quorum.cli.venue.commands import commands
from quorum.schemas.base import derived_event
from quorum.schemas.book.book import settings_of
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.placements import PlacementStarted
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.embedded.executor import DriverLog
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.executor.driver import Driver, ExecutorLog
from quorum.streams.workers.executor.topics import FencedLog
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.connectors.venues.rig import PRICE, SPOT
from tests.support.pinned import pinned
from tests.support.streams.accounts import KEYS, REAL_BOOK

SECRET = next(name for name in KEYS if name.endswith("_SECRET"))


@pytest.mark.parametrize("on_kafka", [True, False])
def test_a_trade_is_booked_once(
    *, kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, on_kafka: bool
) -> None:
    (tmp_path / "real.yaml").write_text(yaml.safe_dump(pinned(REAL_BOOK)))
    book = load_book(tmp_path / "real.yaml")
    embedded = EmbeddedLog(tmp_path / "real")
    now = time.time_ns()
    engine = MatchingEngine([SPOT], {"USDT": book.cash})
    engine.set_price(SPOT.instrument, PRICE)
    venue = DirectVenue(engine)
    vars(venue)["trades"] = lambda *_: []
    monkeypatch.setattr("quorum.connectors.venues.adapter_choice.open_venue", lambda *_: venue)
    monkeypatch.setattr("quorum.cli.venue.inspecting.log_of", lambda _: KafkaLog(kafka) if on_kafka else embedded)

    def own_log() -> ExecutorLog:
        if on_kafka:
            return FencedLog(kafka, "real", "test", KEYS[SECRET])
        return DriverLog(embedded.store, time.time_ns, "test")

    def run(*options: str, secret: str = KEYS[SECRET]) -> str:
        arguments = ["check", "real", "--missed-trades", str(tmp_path / "trades.csv"), *options]
        result = CliRunner().invoke(commands, arguments, env=KEYS | {SECRET: secret})
        return f"{result.output} {result.exception!r}"

    head: dict[str, Any] = {"book": "real", "at": now, "seq": 1}
    entry = {"instrument": SPOT.instrument, "side": "buy", "order_type": "market", "role": "entry", "approval": "a"}
    decided = [
        derived_event(BookChanged, "test", "desk", 0, **head, settings=settings_of(book)),
        derived_event(OrderRequested, "test", "desk", 1, **head | entry, quantity=Decimal(1)),
    ]
    with embedded.store.owned():
        embedded.store.append([(TOPIC_OF[type(each)], each) for each in decided], now)
        KafkaLog(kafka).publisher().publish(decided)
        driver = Driver("real", book.accounts["test"], venue, own_log(), time.time_ns)
        while not engine.fills:
            assert driver.work()
        order = next(each.id for each in own_log().read() if isinstance(each, PlacementStarted))
        row = f"t,{order},{datetime.now(UTC).isoformat()},1,{PRICE},0.1"
        (tmp_path / "trades.csv").write_text(f"trade,order,time,quantity,price,fee\n{row}\n")
        assert ("another secret" if on_kafka else "another process") in run("--confirm", "real", secret="wrong")
    assert "nothing was written" in run()
    assert "booked: buy 1" in run("--confirm", "real")
    assert "already booked" in run("--confirm", "real")
    fills = [each for each in own_log().read() if isinstance(each, OrderFilled)]
    assert [(each.cause, each.quantity, each.price, each.fee) for each in fills] == [
        (order, Decimal(1), PRICE, Decimal("0.1"))
    ]
