"""A real book on Kafka, through ccxt, while its owner trades, the venue changes, and the desk dies."""

import time
from contextlib import closing
from decimal import Decimal
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.agents.executor.messages import Halt, Kill
from quorum.cli.live_connection import NOT_YET
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.control import KillSwitchPulled
from quorum.schemas.events.operations import JournalProcessed
from quorum.schemas.events.placements import AccountReconciled, DifferenceFound, OtherHoldingChanged
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.executor.topics import history
from quorum.streams.workers.executor.worker import KafkaHalts
from tests.support.connectors.venues.rig import SPOT
from tests.support.integration.venues import trading
from tests.support.patience import PATIENCE_S
from tests.support.streams.accounts import REAL_BOOK

BTC = SPOT.instrument
SOL = "SOL/USDT@test"
WAIT = "--wait", str(PATIENCE_S)


def first_kills(kafka: Kafka, book: Book, now: int) -> list[Halt]:
    """Return the kills that a new executor knows of before its first call to the venue."""
    with closing(KafkaHalts(kafka, book.name)) as halts:
        return list(halts.poll(book, now))


def test_the_executor_obeys_only_kills_that_the_desk_would(kafka: Kafka) -> None:
    book = parse_book(REAL_BOOK)
    now = time.time_ns()
    publisher = KafkaPublisher(kafka)
    for key, minutes in (("other", 0), ("real", 60), ("real", -61), ("real", -1)):
        at = now + minutes * NS_PER_MIN
        publisher.send(KillSwitchPulled(id=f"{key}{minutes}", key=key, occurred_at=at, observed_at=at, operator="ann"))
    publisher.confirm()
    assert first_kills(kafka, book, now) == [Kill(now - NS_PER_MIN)]


@pytest.mark.nightly
def test_kill_closes_what_it_can_and_the_rest_is_written_off(kafka: Kafka, tmp_path: Path) -> None:
    def has_written(kind: type) -> bool:
        return any(isinstance(event, kind) for event in history(kafka, "real")[0])

    with trading(kafka, tmp_path, [SPOT, replace(SPOT, instrument=SOL, base="SOL")]) as session:
        engine = session.engine
        first = session.executor()
        session.wait_for("book and venue agree", lambda: has_written(AccountReconciled))
        for key in (BTC, SOL):
            session.trade("long", key)
        session.wait_for("both have stops", lambda: len(engine.resting) == 2)
        session.stop(first)
        with engine.lock:
            engine.account.balances["BTC"] += Decimal("0.5")
            engine.trade_manually(BTC, "sell", Decimal("0.1"))
            engine.delist(SOL)
        session.executor()
        session.wait_for("the owner's sale is noted", lambda: has_written(OtherHoldingChanged))
        session.wait_for("the delisting is reported", lambda: has_written(DifferenceFound))
        assert [order.left for order in engine.resting.values()] == [Decimal("0.01")]

        engine.markets[BTC] = replace(SPOT, lot_size=Decimal("0.003"))
        session.kill(session.live)
        assert session.command("control", "kill", "real", "--yes", "--wait", "0").returncode == NOT_YET
        session.wait_for("BTC is sold without a desk", lambda: engine.position(BTC) == Decimal("0.401"))

        session.start("live", "--executor", "paper")
        session.wait_until_processed(session.book)
        assert session.command("control", "write-off", "real", "ETH", "--price", "0", *WAIT).returncode == 2
        assert session.command("control", "write-off", "real", SOL, "--price", "0", *WAIT).returncode == 0
        assert session.command("control", "kill", "real", "--yes", *WAIT).returncode == 0
        assert [(fill.side, fill.quantity) for fill in engine.fills[3:]] == [("sell", Decimal("0.009"))]
        session.wait_until_processed(session.book)
        assert session.command("books", "export", "real", "--out", str(tmp_path / "run")).returncode == 0
        audit = session.command("audit", str(tmp_path / "run"))
        assert audit.returncode == 0, audit.stdout + audit.stderr
    assert '"rule":"invariant"' not in (tmp_path / "run/log/risk-decisions.jsonl").read_text()


def test_a_restarted_executor_leaves_a_kill_to_a_desk_that_has_passed_it(kafka: Kafka) -> None:
    book = parse_book(REAL_BOOK)
    now = time.time_ns()
    publisher = KafkaPublisher(kafka)
    for at in (now - 3 * NS_PER_MIN, now - NS_PER_MIN):
        publisher.send(KillSwitchPulled(id=str(at), key="real", occurred_at=at, observed_at=at, operator="ann"))
    passed = now - 2 * NS_PER_MIN
    publisher.send(JournalProcessed(id="p", key="real", book="real", seq=9, occurred_at=passed, observed_at=passed))
    publisher.confirm()
    assert first_kills(kafka, book, now) == [Kill(now - NS_PER_MIN)]
