"""`quorum live --move`: a book leaves its embedded log for Kafka, with its history and its open positions."""

from __future__ import annotations

import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from decimal import Decimal
from itertools import count
from pathlib import Path
from typing import Any, TypeVar

import msgspec
import pytest
import yaml
from msgspec.structs import replace

from quorum.runtime.command_envelope import envelope
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ReplacedError
from quorum.schemas.events.control import BookMoved, BookPaused, BookRetirementRequested, TradeRequested
from quorum.schemas.events.decisions import ConsensusFailed
from quorum.schemas.events.execution import OrderAccepted, OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged, BookRetired
from quorum.schemas.events.market import BarClosed, QuoteTicked, TradeTicked
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.events.verdicts import QuestionAsked
from quorum.schemas.topics import DEAD_LETTERS, FILLS, JOURNAL, ORDERS, PAPER_FILLS, TOPIC_OF
from quorum.streams.embedded.log import EmbeddedLog
from quorum.streams.event_log import EventLog
from quorum.streams.journal.registry import loaded_registry
from quorum.streams.kafka.reading import newest_position, read_events
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import request_changes
from quorum.testkit.venue.server import serve
from tests.agents.builders import BTC, ETH, make_book
from tests.cli.commands import EXAMPLES, quorum
from tests.embedded.rig import running
from tests.integration.session import Session, settings_of
from tests.integration.venues import VenueSession
from tests.patience import PATIENCE_S

E = TypeVar("E", bound=Event)
BOOK = make_book(
    (BTC, ETH),
    features={"bar_s": 1},
    analysts={"deadline_s": 5, "news_cooldown_s": 1},
    text={"keys": ["BTC"]},
    risk={"manual_trades": True, "max_order_delay_s": 3600, "max_price_age_s": 3600},
    venue={"latency_ms": 5},
)
NO_BACKLOG = "from quorum.streams.journal import entries; entries.BEHIND_NS *= 1000"
DIE = """
import signal
from quorum.streams import live
from quorum.streams import move_to_kafka
from quorum.streams.embedded import store
live.ROLES, store.PAGE = (), 50
def die_after(name, calls=1, when=lambda *_: True):
    owner = move_to_kafka.Move if name.startswith("_") else move_to_kafka
    real, left = getattr(owner, name), [calls]
    def fatal(*given):
        real(*given)
        left[0] -= when(*given)
        if not left[0]:
            [each.flush() for each in given if hasattr(each, "flush")]
            signal.raise_signal(signal.SIGKILL)
    setattr(owner, name, fatal)
"""
"""Runs only the move, in small transactions, and kills it after a step. What it has produced reaches the broker."""
STEPS = {
    "sealed": "die_after('_seal')",
    "copying": "die_after('_produce_entries', 3)",
    "saving": "die_after('produce_state')",
    "saved": "die_after('_save')",
    "announced": "die_after('_announce')",
    "starting": "die_after('produce', when=lambda _, topic, *__: topic.endswith('books'))",
}


@pytest.fixture
def cluster(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> KafkaLog:
    """Send this process's commands to Kafka."""
    for name, value in settings_of(kafka).items():
        monkeypatch.setenv(name, value)
    return KafkaLog(kafka)


@pytest.fixture
def session(kafka: Kafka, tmp_path: Path) -> Iterator[Session]:
    with closing(Session(kafka, tmp_path)) as opened:
        yield opened


def found(event_log: EventLog, book: str, kind: type[E], topic: str = "") -> list[E]:
    return [each for each in event_log.events(topic or TOPIC_OF[kind], book) if isinstance(each, kind)]


def fills(event_log: EventLog, book: str) -> list[tuple[str, str]]:
    return [(each.key, each.side) for each in found(event_log, book, OrderFilled, JOURNAL)]


def assert_continued(cluster: KafkaLog, book: str, folder: Path) -> None:
    """Assert that Kafka has the embedded log once and then more, that no order or answer repeats, and the audit."""
    source = EmbeddedLog.of(book)
    with closing(source.store):
        for topic in (JOURNAL, ORDERS, FILLS, PAPER_FILLS):
            before, after = ([*each.events(topic, book)] for each in (source, cluster))
            assert after[: len(before)] == before, topic
            assert len({each.id for each in after}) == len(after), topic
    assert len(found(cluster, book, BookMoved, JOURNAL)) == 1
    for command in (("books", "export", book, "--out", folder / "run"), ("audit", folder / "run")):
        assert (result := quorum(*command)).code == 0, result


def leave_work_in_flight() -> list[Event]:
    """Run a book until it has a position with its stop, an order on its way and an open vote. Return some inputs."""
    with running(BOOK, time.time_ns() - 120 * NS_PER_S) as rig:
        rig.trade(40, 1_000.0)
        rig.command(TradeRequested, instrument=BTC, target="long", stop_price=900.0)
        rig.trade(10, 1_000.0)
        rig.send(price := TradeTicked(**rig.stamp(), key=ETH, price=100.0, size=1e6))
        rig.send(NewsPublished(**rig.stamp(), key="BTC", source="wire", title="Exchanges report record inflows"))
        rig.host.turn()
        rig.command(TradeRequested, instrument=ETH, target="long", stop_price=90.0)  # no process journals it
        assert fills(rig.log, BOOK.name) == [(BTC, "buy")]
        assert rig.events(QuestionAsked)
        return [price]


def write(book: Book, folder: Path) -> Path:
    (folder / f"{book.name}.yaml").write_text(yaml.safe_dump(msgspec.to_builtins(book)))
    return folder / f"{book.name}.yaml"


def trade_at(session: Session, key: str, price: float) -> None:
    now = time.time_ns()
    session.send_unchanged(TradeTicked(id=f"t{now}", key=key, occurred_at=now, observed_at=now, price=price, size=1e6))


def test_a_move_that_is_killed_at_every_step_is_finished_by_repeating_it(
    cluster: KafkaLog, session: Session, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorum.streams.journal.entries.BEHIND_NS", 1 << 60)
    names = (f"other-{n}" for n in count())
    neighbor = replace(BOOK, name=next(name for name in names if partition_of(name) == partition_of(BOOK.name)))
    session.books = [write(neighbor, tmp_path)]
    workers = session.start("live")
    repeated, file = leave_work_in_flight(), write(BOOK, tmp_path)
    source = EmbeddedLog.of(BOOK.name)
    session.wait_for_clocks(neighbor)

    for step, die in STEPS.items():
        mover = session.spawn("live", str(file), "--move", prelude=f"{NO_BACKLOG}\n{DIE}\n{die}")
        session.wait_for(step, lambda: mover.poll() is not None)  # noqa: B023
        assert mover.returncode == -signal.SIGKILL, session.log_of(mover)
        with closing(source.store), pytest.raises(ReplacedError):
            source.submit(BookPaused(**envelope(BOOK.name, "pause", "ann")), 0)
        if step == "announced":  # the order is answered now, but the sequencer does not know the book yet
            session.wait_for("the journal continues", lambda: bool(found(cluster, BOOK.name, BookMoved, JOURNAL)))
            session.wait_for("the account is restored", lambda: f'"book": "{BOOK.name}"' in session.log_of(workers))
            assert quorum("books", "apply", file, "--yes").code == 2
    assert not found(cluster, BOOK.name, BookChanged)
    assert "--move" in quorum("status", "--json").out
    mover = session.spawn("live", str(file), "--move", prelude=DIE)
    session.wait_for("the book runs", lambda: bool(found(cluster, BOOK.name, BookChanged)))
    session.wait_for("the vote ends", lambda: bool(found(cluster, BOOK.name, ConsensusFailed)))
    session.stop(mover)
    assert not source.store.is_moving

    orders = found(source, BOOK.name, OrderRequested)
    assert [(each.instrument, each.role) for each in orders] == [
        (key, role) for key in (BTC, ETH) for role in ("stop", "entry")
    ]
    session.wait_for(
        "no answer is lost",
        lambda: {each.order for each in found(cluster, BOOK.name, OrderAccepted, JOURNAL)} == {o.id for o in orders},
    )
    session.send_unchanged(*(replace(each, observed_at=time.time_ns()) for each in repeated))
    trade_at(session, BTC, 800.0)
    session.wait_for("the stop fills", lambda: (BTC, "sell") in fills(cluster, BOOK.name))
    session.wait_until_processed(BOOK)
    assert [each.order for each in found(cluster, BOOK.name, OrderFilled, JOURNAL) if each.side == "sell"] == [
        orders[0].id
    ]
    letters = read_events(cluster.kafka, DEAD_LETTERS, 0, RecordRefused)
    assert [each.key for each in letters if "/moved/" not in each.key] == [each.id for each in repeated]
    assert_continued(cluster, BOOK.name, tmp_path)


def test_a_change_survives_the_move_and_a_restart(cluster: KafkaLog, session: Session, tmp_path: Path) -> None:
    with running(BOOK, time.time_ns()) as rig:
        rig.apply(replace(BOOK, cash=BOOK.cash / 2))
    file = str(write(BOOK, tmp_path))
    assert "edits of risk.order_pct" in quorum("live", file, "--move", "--set", "risk.order_pct=1").err
    mover = session.spawn("live", file, "--move")
    session.wait_for("the book runs", lambda: bool(found(cluster, BOOK.name, BookChanged)))
    session.stop(mover)
    session.spawn("live", file, "--yes", "--set", "risk.order_pct=1")
    session.wait_for("the edit applies", lambda: loaded_registry(cluster).books[0].risk.order_pct == 1)
    assert loaded_registry(cluster).books[0].cash == BOOK.cash / 2


def test_an_executor_starts_after_a_book_that_has_moved_is_retired(
    cluster: KafkaLog, session: Session, tmp_path: Path
) -> None:
    with running(BOOK, time.time_ns()):
        session.books = [write(BOOK, tmp_path)]
    first = session.spawn("live", str(session.books[0]), "--move", "--executor", "none")
    session.wait_for("the book runs", lambda: bool(found(cluster, BOOK.name, BookChanged)))
    session.send_unchanged(BookRetirementRequested(**envelope(BOOK.name, "retire", "ann")))
    session.wait_for("it is retired", lambda: bool(found(cluster, BOOK.name, BookRetired)))
    names = (f"other-{n}" for n in count())
    later = replace(BOOK, name=next(name for name in names if partition_of(name) == partition_of(BOOK.name)))
    request_changes(cluster, [later], "ann")
    session.wait_for_clocks(later)
    session.spawn("ops", "worker", "executor")

    def has_traded() -> bool:
        trade_at(session, BTC, 1_000.0)
        terms: dict[str, Any] = {"instrument": BTC, "target": "long", "stop_price": 900.0}
        session.send_unchanged(TradeRequested(**envelope(later.name, "trade", "ann"), **terms))
        return bool(fills(cluster, later.name))

    session.wait_for("the later book trades", has_traded)
    assert first.poll() is None


def await_paper(session: Session, paper: subprocess.Popen[bytes], book: str, kind: type[Event]) -> None:
    source = EmbeddedLog.of(book)
    with closing(source.store) as store:
        session.wait_for(
            kind.__name__,
            lambda: paper.poll() is not None or (store.exists and bool(found(source, book, kind, JOURNAL))),
        )
    assert paper.poll() is None, session.log_of(paper)


def test_a_running_book_moves_with_its_feeds_and_models(cluster: KafkaLog, session: Session, tmp_path: Path) -> None:
    file = EXAMPLES / "live.yaml"
    paper = session.spawn("paper", str(file), "--port", "0")
    await_paper(session, paper, "live", OrderFilled)
    live = session.spawn("live", str(file), "--move", "--feeds", "implied")
    assert paper.wait(PATIENCE_S) == ReplacedError.exit_code

    def is_fed() -> bool:
        entries = [type(each).__name__ for each in cluster.events(JOURNAL, "live")]
        after = entries[entries.index("BookMoved") :] if "BookMoved" in entries else ()
        return {QuoteTicked.__name__, BarClosed.__name__, NewsPublished.__name__, "VerdictGiven"} <= set(after)

    session.wait_for("prices, texts and verdicts arrive", is_fed)
    assert (result := quorum("control", "kill", "live", "--yes", "--wait", "300")).code == 0, result
    session.stop(live)
    assert_continued(cluster, "live", tmp_path)
    assert session.spawn("paper", str(file), "--port", "0").wait(PATIENCE_S) == ReplacedError.exit_code


def test_a_real_account_keeps_its_stop_and_no_order_is_placed_again(cluster: KafkaLog, tmp_path: Path) -> None:
    session = VenueSession(cluster.kafka, tmp_path)
    engine, name, key = session.engine, session.book.name, session.book.instruments[0].id
    source = EmbeddedLog.of(name)
    with serve(session.answer) as session.url, closing(session), closing(source.store):
        options = "--port", "0", "--venue-url", session.url, "--confirm", name
        paper = session.spawn("paper", str(session.path), *options, prelude=NO_BACKLOG)
        await_paper(session, paper, name, QuoteTicked)
        price = found(source, name, QuoteTicked, JOURNAL)[0].bid
        terms: dict[str, Any] = {"instrument": key, "target": "long", "stop_price": price * 0.9}
        source.submit(TradeRequested(**envelope(name, "trade", "ann"), **terms), 0)
        session.wait_for("the position has a stop", lambda: bool(engine.resting))
        executor = session.spawn(
            "ops", "worker", "executor", str(session.path), "--venue", "test", "--url", session.url, "--confirm", name
        )
        session.spawn("live", str(session.path), "--move")
        assert paper.wait(PATIENCE_S) == ReplacedError.exit_code
        session.wait_for("the next executor agrees with the venue", lambda: "ready: " in session.log_of(executor))
        assert (len(engine.orders), len(engine.resting)) == (2, 1)
        first, _ = newest_position(cluster.kafka, partition_of(name)).landmarks[name]
        assert first == [*source.events(FILLS, name)][-1].id
        engine.set_price(key, Decimal(int(price * 0.8)))
        session.wait_for("the stop is booked", lambda: len(fills(cluster, name)) == 2)
        session.wait_until_processed(session.book)
        assert ([each.side for each in engine.fills], len(engine.orders)) == (["buy", "sell"], 2)
        assert_continued(cluster, name, tmp_path)
