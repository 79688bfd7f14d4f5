"""The executor of a real account on Kafka: crashes, two at once, and lost connections."""

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from decimal import Decimal
from functools import partial
from pathlib import Path

import pytest
import yaml
from confluent_kafka import Producer
from msgspec.structs import replace

from deploy.kafka.broker import Broker
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.codec import decode, encode
from quorum.schemas.errors import KafkaError, ReplacedError
from quorum.schemas.events.execution import OrderAccepted, OrderFilled, OrderRejected, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged, BookRetired
from quorum.schemas.events.operations import ExecutorReported
from quorum.schemas.events.placements import DifferenceFound, PlacementStarted
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.transports.kafka import transactions
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers
from quorum.streams.workers.executor import live_executor, topics
from quorum.streams.workers.executor.request_copies import RequestBackups
from quorum.streams.workers.executor.topics import FencedLog, history
from quorum.streams.workers.executor.worker import VenueExecutor
from quorum.streams.workers.sequencer.clock import SteadyClock
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from quorum.testkit.venue.server import serve
from tests.support.agents.executor.invariants import check_placements
from tests.support.connectors.venues.rig import PRICE, SPOT
from tests.support.integration.venue_book import BOOK, PROMPT
from tests.support.integration.venues import VenueSession, as_desk, trading
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.schemas.samples import sparse
from tests.support.streams.accounts import KEYS, with_account

pytestmark = pytest.mark.topics_of("venue")

BEFORE_REQUEST = """
def place(self, placements, send=binance.BinanceVenue.place):
    if placements[0].order_type != "stop":
        signal.raise_signal(signal.{})
    return send(self, placements)
binance.BinanceVenue.place = place
"""


@pytest.mark.nightly
def test_every_order_trades_once_despite_kills_and_an_executor_presumed_dead(kafka: Kafka, tmp_path: Path) -> None:
    with trading(kafka, tmp_path) as session:
        engine = session.engine
        first = session.executor(PROMPT + BEFORE_REQUEST.format("SIGKILL"))
        session.trade("long")
        session.wait_for("it dies between write-ahead and request", lambda: first.poll() == -signal.SIGKILL)
        assert not engine.orders

        session.on_order = lambda: session.kill(second)
        second = session.executor(PROMPT)
        session.wait_for("it dies between request and response", lambda: second.poll() == -signal.SIGKILL)
        assert (len(engine.fills), len(engine.resting)) == (1, 0)

        session.on_order = lambda: None
        frozen = session.executor(PROMPT + BEFORE_REQUEST.format("SIGSTOP"))
        session.wait_for("the position has a stop", lambda: bool(engine.resting))
        assert _fills(kafka) == ["buy"]
        session.wait_until_processed(BOOK)
        session.trade("flat")
        session.wait_for("it freezes with the exit", lambda: any(os.waitpid(frozen.pid, os.WUNTRACED | os.WNOHANG)))

        successor = session.executor(PROMPT)
        session.wait_for("its successor has closed the position", lambda: _fills(kafka) == ["buy", "sell"])
        session.wait_until_settled(BOOK)
        session.trade("long")
        session.wait_for("the new position is booked", lambda: len(_fills(kafka)) == 3 and bool(engine.resting))
        sent = session.order_requests
        frozen.send_signal(signal.SIGCONT)
        assert frozen.wait(PATIENCE_S) == ReplacedError.exit_code
        assert session.order_requests == sent
        assert [fill.side for fill in engine.fills] == _fills(kafka) == ["buy", "sell", "buy"]

        reconcile = partial(session.command, "venue", "check", "--reconcile", "real", "--url", session.url)
        session.wait_for("book and venue agree", lambda: "real and test agree" in reconcile().stdout)
        session.stop(successor)
        engine.cancel(*engine.open_orders())
        engine.account.balances["BTC"] = Decimal(0)
        differing = session.command("venue", "check", "--reconcile", str(session.path), "--url", session.url)
        assert (differing.returncode, "what to do" in differing.stdout) == (1, True)
        assert "no stop rests at the venue for" in differing.stdout
        settings = yaml.safe_load(session.path.read_text())
        settings["accounts"]["test"]["other_holdings"] = {SPOT.instrument: 1}
        (tmp_path / "corrected.yaml").write_text(yaml.safe_dump(settings))
        corrected = session.command(
            "venue", "check", "--reconcile", str(tmp_path / "corrected.yaml"), "--url", session.url
        )
        assert (corrected.returncode, "not applied" in corrected.stdout) == (1, True)
        assert "not applied" not in differing.stdout
        session.wait_until_processed(BOOK)
        assert session.command("books", "export", "real", "--out", str(tmp_path / "run")).returncode == 0
        audit = session.command("audit", str(tmp_path / "run"))
        assert audit.returncode == 0, audit.stdout + audit.stderr
    written = "".join(path.read_text() for path in [*tmp_path.glob("*.log"), *tmp_path.glob("run/log/*.jsonl")])
    assert "another executor has taken over real at test" in written
    assert not any(text in written for text in (*KEYS.values(), '"rule":"invariant"'))


def _fills(kafka: Kafka) -> list[str]:
    return [event.side for event in history(kafka, "real")[0] if isinstance(event, OrderFilled)]


def test_another_writers_open_transaction_cannot_hide_history(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transactions, "TRANSACTION_MS", 600_000)
    other = transactions.open_transactions(kafka, "other")
    other.begin_transaction()
    other.produce(kafka.name("fills"), b"{}", partition=partition_of("real"))
    other.flush()
    accepted = replace(sparse(OrderAccepted), book="real")
    FencedLog(kafka, "real", "test", "secret").append([accepted])
    with monkeypatch.context() as impatient:
        impatient.setattr("quorum.streams.transports.kafka.reading.SETTLE_S", 0)
        with pytest.raises(KafkaError, match="has been open"):
            history(kafka, "real")
    other.abort_transaction()
    assert history(kafka, "real")[0] == [accepted]


@pytest.mark.sample(3)
@pytest.mark.parametrize("order", ["unknown", "of another instrument", "ended"])
def test_a_placement_of_no_open_order_is_reported_once_and_left_out(kafka: Kafka, order: str) -> None:
    as_desk(kafka, BOOK, OrderRequested)
    (request,) = history(kafka, "real").events
    ended = [replace(sparse(OrderRejected), book="real", key=SPOT.instrument, order=request.id)] * (order == "ended")
    key = "ETH/USDT@test" if "instrument" in order else SPOT.instrument
    named = order if order == "unknown" else request.id
    placed = replace(sparse(PlacementStarted), book="real", key=key, order=named)
    FencedLog(kafka, "real", "test", "secret").append([*ended, placed])
    usable = [request, *ended]
    assert FencedLog(kafka, "real", "test", "secret").read() == usable
    *events, found = FencedLog(kafka, "real", "test", "secret").read()
    assert (events, type(decode(encode(found))), history(kafka, "real").unreported) == (
        usable,
        DifferenceFound,
        [],
    )


@pytest.mark.parametrize("is_answered", [False, True])
def test_requests_are_copied_once_and_outlast_their_topic(
    kafka: Kafka, monkeypatch: pytest.MonkeyPatch, is_answered: bool
) -> None:
    monkeypatch.setattr(topics, "MAX_RECORDS", 1)
    old = replace(sparse(OrderRequested), book="real", instrument=SPOT.instrument, reduce_only=True)
    new = replace(old, id="new")
    log = FencedLog(kafka, "real", "test", "secret")
    KafkaPublisher(kafka).publish([old, old, replace(old, id="other", instrument="BTC/USDT@other")])
    log.read()
    KafkaPublisher(kafka).publish([new])
    with closing(log.new_orders()) as orders:
        assert orders.poll(PATIENCE_S) == [new]
    answers = [replace(sparse(OrderAccepted), book="real", key=SPOT.instrument)] * is_answered
    if answers:
        log.append(answers)
    else:
        log.report(sparse(ExecutorReported))
    delete_topics(kafka, ["orders"])
    create_topics(kafka)
    assert FencedLog(kafka, "real", "test", "secret").read() == [old, new, *answers]
    assert isinstance(history(kafka, "real").events[-1], DifferenceFound)


def test_a_forged_copy_is_left_out_and_reported_once(kafka: Kafka) -> None:
    accepted = replace(sparse(OrderAccepted), book="real", key=SPOT.instrument)
    FencedLog(kafka, "real", "test", "secret").append([accepted])
    forger = RequestBackups("test")
    forger.queue([replace(sparse(OrderRequested), book="real", instrument=SPOT.instrument, reduce_only=True)])
    KafkaPublisher(kafka).publish(forger.take_copies(time.time_ns()))
    assert FencedLog(kafka, "real", "test", "secret").read() == [accepted]
    _, report = FencedLog(kafka, "real", "test", "secret").read()
    assert isinstance(report, DifferenceFound)
    assert (report.about, history(kafka, "real").events) == ("forgery", [accepted, report])


def test_a_lost_order_that_comes_back_is_not_placed_again(kafka: Kafka) -> None:
    log = FencedLog(kafka, "real", "test", "secret")
    placed = replace(sparse(PlacementStarted), book="real", key=SPOT.instrument, order="lost")
    log.append([placed])
    log.read()
    publisher = KafkaPublisher(kafka)
    publisher.send(replace(sparse(OrderRequested), id="lost", book="real", instrument=SPOT.instrument))
    publisher.confirm()
    with closing(log.new_orders()) as orders, pytest.raises(KafkaError, match="already placed"):
        orders.poll(PATIENCE_S)
    assert placed in log.read()


@pytest.mark.parametrize("is_in_history", [False, True])
def test_a_request_that_arrives_behind_a_later_one_is_taken_from_the_history(kafka: Kafka, is_in_history: bool) -> None:
    order = replace(sparse(OrderRequested), book="real", instrument=SPOT.instrument)
    first, late, last, new = (replace(order, id=str(n), observed_at=order.observed_at + n) for n in range(4))
    future = replace(order, id="future", observed_at=time.time_ns() + NS_PER_DAY)
    log = FencedLog(kafka, "real", "test", "secret")
    publisher = KafkaPublisher(kafka)
    publisher.publish([first, future, last] if is_in_history else [first, future])
    log.read()
    with closing(log.new_orders()) as orders:
        for harmless in [last] * (not is_in_history) + [first, replace(late, id="other", instrument="BTC/USDT@other")]:
            publisher.publish([harmless])
            assert orders.poll(PATIENCE_S) == [harmless]
        publisher.publish([late])
        with pytest.raises(KafkaError, match="behind a later one"):
            orders.poll(PATIENCE_S)
    assert [each.id for each in log.read()] == ["0", "other", "1", "2", "future"]
    publisher.publish([new])
    with closing(log.new_orders()) as orders:
        assert orders.poll(PATIENCE_S) == [new]


def test_a_history_that_ends_before_the_journal_is_refused(kafka: Kafka) -> None:
    producer = Producer({"bootstrap.servers": kafka.bootstrap})
    partition = partition_of("real")
    headers = frame_headers(SequencerCheckpoint(offsets={"fills": {str(partition): 1}}), 0)
    producer.produce(kafka.name("journal"), b"", partition=partition, headers=headers)
    producer.flush()
    with pytest.raises(KafkaError, match="ends at offset 0, but the journal has read 1; check the stops"):
        history(kafka, "real")


@pytest.fixture
def venue() -> DirectVenue:
    engine = MatchingEngine([SPOT], {"USDT": BOOK.cash})
    engine.set_price(SPOT.instrument, PRICE)
    return DirectVenue(engine)


@contextmanager
def _running(run: Callable[[threading.Event], None]) -> Iterator[threading.Event]:
    stopping = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(run, stopping)
        try:
            yield stopping
        finally:
            stopping.set()
    future.result()


def test_resumes_if_fenced_without_a_successor_and_keeps_its_own_limits(
    kafka: Kafka, venue: DirectVenue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(live_executor, "REPORT_S", 0.5)
    as_desk(kafka, BOOK, BookChanged)
    health = Health("test")
    with _running(
        VenueExecutor(
            kafka, with_account(BOOK, max_order_notional=1), "test", venue, health, SteadyClock(), "secret"
        ).run
    ):
        wait_for(lambda: health.readyz()[0])
        FencedLog(kafka, "real", "test", "secret")  # as the broker does when a transaction times out
        as_desk(kafka, BOOK, OrderRequested)
        wait_for(lambda: any(isinstance(event, OrderRejected) for event in history(kafka, "real")[0]))
        assert not venue.engine.orders

        venue.faults.rates["lost_before"] = 1.0
        FencedLog(kafka, "real", "test", "secret")
        wait_for(lambda: "lost" in str(topics.newest_report(kafka, "real", "test")))
        wait_for(lambda: not health.readyz()[0])


@pytest.mark.nightly
def test_a_fill_gets_its_stop_while_kafka_is_down(make_broker: Callable[..., Broker]) -> None:
    broker = make_broker()
    health = Health("test")
    kafka = Kafka(bootstrap=broker.bootstrap)
    create_topics(kafka)
    engine = MatchingEngine([replace(SPOT, lookup_s=1)], {"USDT": BOOK.cash})
    engine.set_price(SPOT.instrument, PRICE)
    as_desk(kafka, BOOK, BookChanged)
    with _running(VenueExecutor(kafka, BOOK, "test", DirectVenue(engine), health, SteadyClock(), "secret").run):
        stop = {"side": "sell", "role": "stop", "order_type": "stop", "trigger_price": PRICE - 100}
        as_desk(kafka, BOOK, OrderRequested, reduce_only=True, **stop)
        as_desk(kafka, BOOK, OrderRequested, order_type="limit", limit_price=PRICE - 1)
        wait_for(lambda: "status='open'" in str(history(kafka, "real").events))
        broker.kill()
        with engine.lock:
            engine.fill(engine.orders[1])
        wait_for(lambda: bool(engine.resting))
        print(f"without a stop for {(engine.orders[2].updated_at - engine.fills[0].at) / 1e9:.2f} s")  # noqa: T201
        with engine.lock:
            engine.set_price(SPOT.instrument, PRICE - 101)
        broker.start()
        wait_for(lambda: _fills(kafka) == ["buy", "sell"])
    events = history(kafka, "real").events
    check_placements(events, events, engine)
    assert (len(engine.orders), any(isinstance(each, DifferenceFound) for each in events)) == (2, False)


def test_only_closes_while_the_book_differs_and_exits_once_it_is_retired(kafka: Kafka, venue: DirectVenue) -> None:
    as_desk(kafka, BOOK, BookChanged)
    health = Health("test")
    with _running(VenueExecutor(kafka, BOOK, "test", venue, health, SteadyClock(), "secret").run) as stopping:
        as_desk(kafka, BOOK, OrderRequested)
        wait_for(lambda: bool(venue.engine.fills))
        as_desk(kafka, with_account(BOOK, profile="other"), BookChanged)
        wait_for(lambda: "differ in the account" in str(health.readyz()))
        assert "only_bans_entries=True" in str(topics.newest_report(kafka, "real", "test"))
        as_desk(kafka, BOOK, OrderRequested)
        as_desk(kafka, BOOK, OrderRequested, side="sell", role="exit", reduce_only=True)
        wait_for(lambda: "sell" in _fills(kafka))
        [rejected] = (event for event in history(kafka, "real")[0] if isinstance(event, OrderRejected))
        assert "differ in the account" in rejected.reason
        as_desk(kafka, BOOK, BookRetired)
        wait_for(stopping.is_set)
    assert _fills(kafka) == ["buy", "sell"]


def test_a_report_says_whether_its_problem_is_a_difference(kafka: Kafka, venue: DirectVenue) -> None:
    as_desk(kafka, BOOK, BookChanged)
    venue.engine.account.balances["BTC"] = Decimal(1)
    with _running(VenueExecutor(kafka, BOOK, "test", venue, Health("test"), SteadyClock(), "secret").run):
        wait_for(lambda: "has_difference=True" in str(topics.newest_report(kafka, "real", "test")))
    assert "has_difference=False" in str(topics.newest_report(kafka, "real", "test")), "it has stopped"


def test_obeys_a_limit_that_the_running_book_has_lowered(kafka: Kafka, venue: DirectVenue) -> None:
    as_desk(kafka, with_account(BOOK, max_order_notional=1), BookChanged)
    health = Health("test")
    with _running(VenueExecutor(kafka, BOOK, "test", venue, health, SteadyClock(), "secret").run):
        wait_for(lambda: health.readyz()[0])
        as_desk(kafka, BOOK, OrderRequested)
        wait_for(lambda: "max_order_notional of 1" in str(history(kafka, "real")[0]))
    assert not venue.engine.orders


@pytest.mark.topics_of("sequencer")
def test_live_trades_a_real_account_in_one_worker_but_only_once_confirmed(kafka: Kafka, tmp_path: Path) -> None:
    session = VenueSession(kafka, tmp_path)
    with serve(session.answer) as url, closing(session):
        refused = session.command("live", str(session.path), "--yes", "--venue-url", url)
        assert refused.returncode == 2
        assert "--confirm" in refused.stderr

        session.start("live", "--venue-url", url, "--confirm", session.book.name, "--processes", "1")
        session.wait_for_clocks(session.book)
        session.quote()
        session.trade("long")
        session.wait_for("the position has a stop", lambda: bool(session.engine.resting))
        session.wait_for("the fill is in the log", lambda: _fills(kafka) == ["buy"])
