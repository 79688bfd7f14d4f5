"""The host of a feed: what it publishes, when it restarts the feed, and which health and metrics it reports."""

import asyncio
import secrets
import threading
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from quorum.connectors.feeds.protocol import Newest, RecentIds, Since, Sink, Stream
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.errors import FeedError, LogError
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.metrics import FeedMeter
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.feeds.book_feeds import alerts_of
from quorum.streams.workers.feeds.feed_runner import FeedAlert, FeedRunner, FeedRunnerSink
from tests.support.agents.builders import make_book
from tests.support.patience import is_reached

T0 = 1_704_189_600 * NS_PER_S
KEY = "BTC/USD@test"
STREAM: Stream = (TradeTicked, KEY)


def trade(number: int, **fields: Any) -> TradeTicked:
    usual = {"occurred_at": T0 + number, "observed_at": T0 + number + NS_PER_S, "price": 100.0, "size": 1.0}
    return TradeTicked(id=f"{KEY}/trade/{number}", key=KEY, **(usual | fields))


class Publisher:
    """Publisher that records what it sends."""

    def __init__(self, _kafka: Kafka) -> None:
        self.sent: list[Event] = []
        self.full = 0
        self.confirmed = False

    def send(self, event: Event) -> None:
        if self.full:
            self.full -= 1
            raise BufferError
        self.sent.append(event)

    def poll(self, wait_s: float = 0.0) -> None:
        pass

    def confirm(self) -> None:
        self.confirmed = True


class Script:
    """Feed that runs the next step of its script on each call and then waits forever."""

    def __init__(self, *calls: Callable[[Sink], None]) -> None:
        self.calls = list(calls)
        self.since: list[Since] = []
        self.closed = 0

    @property
    def streams(self) -> Sequence[Stream]:
        return [STREAM]

    async def run(self, sink: Sink, since: Since) -> None:
        self.since.append(since)
        try:
            if self.calls:
                self.calls.pop(0)(sink)
            await asyncio.Event().wait()
        finally:
            self.closed += 1


@pytest.fixture
def name() -> str:
    return f"feed-{secrets.token_hex(4)}"


def empty_log() -> Any:
    return SimpleNamespace(publisher=lambda: Publisher(Kafka()), newest_in_streams=lambda _: ())


def run(feed: Script, name: str, until: Callable[[FeedRunner], bool], **options: Any) -> FeedRunner:
    """Run a host until a condition is true, then stop it cleanly."""
    host = FeedRunner(empty_log(), name, feed, Health("test"), jitter=lambda: 0.0, **options)
    stopping = threading.Event()

    def watch() -> None:
        is_reached(lambda: until(host) or stopping.is_set())
        stopping.set()

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        host.run(stopping)
    finally:
        stopping.set()
        thread.join()
    assert until(host)
    return host


def sent(host: FeedRunner) -> list[Event]:
    publisher: Any = host._publisher
    return list(publisher.sent)


def value(metric: str, **labels: str) -> float | None:
    return metrics.REGISTRY.get_sample_value(metric, labels)


def fail(reason: str, retry_after_s: float = 0.0) -> Callable[[Sink], None]:
    def call(_sink: Sink) -> None:
        raise FeedError(reason, retry_after_s)

    return call


def test_remembers_only_a_limited_number_of_recent_ids() -> None:
    recent = RecentIds(size=3)
    assert [recent.add(f"{n}") for n in (1, 2, 1, 3, 4, 5, 3)] == [True, True, False, True, True, True, False]
    assert recent.add("6")
    assert recent.add("1")


def test_publishes_valid_events_once_and_counts_the_rest(name: str) -> None:
    def call(sink: Sink) -> None:
        for event in (trade(1), trade(2), trade(1), trade(3, price=-1.0)):
            sink.put(event)
        sink.skip("no key")
        sink.refuse("cannot be read", "garbage")

    host = run(Script(call), name, lambda host: len(sent(host)) == 2)
    assert sent(host) == [trade(1), trade(2)]
    publisher: Any = host._publisher
    assert publisher.confirmed
    assert value("quorum_feed_events_total", feed=name, type="TradeTicked") == 2
    assert value("quorum_feed_skipped_total", feed=name, why="already published") == 1
    assert value("quorum_feed_skipped_total", feed=name, why="no key") == 1
    assert value("quorum_feed_refused_total", feed=name) == 2


def test_restarts_a_failed_feed_from_its_newest_event(name: str) -> None:
    def first(sink: Sink) -> None:
        sink.put(trade(7))
        raise FeedError("gone")

    feed = Script(first, lambda sink: sink.put(trade(8)))
    run(feed, name, lambda host: len(sent(host)) == 2)
    assert feed.since == [{}, {STREAM: Newest(T0 + 7, f"{KEY}/trade/7")}]
    assert feed.closed == 2
    assert value("quorum_feed_failures_total", feed=name) == 1


def test_honors_the_retry_delay_requested_by_a_source(name: str) -> None:
    host = FeedRunner(empty_log(), name, Script(), Health("test"), jitter=lambda: 1.0)
    assert host._back_off(FeedError("429", retry_after_s=7)) == 7
    usual = [host._back_off(FeedError("gone")) for _ in range(6)]
    assert usual == sorted(usual)
    assert 0.5 < usual[0] < usual[-1] <= 15
    host._jitter = lambda: 0.0
    assert host._back_off(FeedError("gone")) < usual[-1]


@pytest.mark.slow
def test_restarts_a_silent_feed_and_reports_it_as_not_ready(name: str) -> None:
    feed = Script(lambda sink: sink.put(trade(1)), lambda sink: sink.put(trade(2)))
    host = run(feed, name, lambda host: len(sent(host)) == 2, stale_s=0.3)
    assert feed.closed >= 1
    assert value("quorum_feed_failures_total", feed=name) >= 1  # type: ignore[operator]
    health = host._health
    host._sink.last_received_at -= NS_PER_S
    assert not health.readyz()[0]
    assert "silent for" in str(health.readyz()[1]["reasons"])


def test_ignores_silence_without_a_staleness_limit(name: str) -> None:
    host = FeedRunner(empty_log(), name, Script(), Health("test"))
    host._sink.last_received_at -= 3_600 * NS_PER_S
    assert host._why_silent() == ""


def test_restarts_a_feed_that_returns(name: str) -> None:
    class Ending(Script):
        async def run(self, sink: Sink, since: Since) -> None:
            self.since.append(since)

    feed = Ending()
    run(feed, name, lambda _host: len(feed.since) >= 2)


def test_does_not_restart_a_feed_after_a_programming_error(name: str) -> None:
    def call(_sink: Sink) -> None:
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        run(Script(call), name, lambda _host: False)


def test_a_full_queue_delays_the_source_and_then_raises(name: str) -> None:
    host = FeedRunner(empty_log(), name, Script(), Health("test"))
    publisher: Any = host._publisher
    publisher.full = 1
    host._sink.put(trade(1))
    assert sent(host) == [trade(1)]
    publisher.full = 2
    with pytest.raises(LogError, match="accepted no records"):
        host._sink.put(trade(2))


def test_counts_every_refusal_but_logs_repeated_ones_rarely(name: str, caplog: pytest.LogCaptureFixture) -> None:
    times = iter([T0, T0, T0 + NS_PER_S, T0 + 2 * NS_PER_S, T0 + 11 * NS_PER_S])
    sink = FeedRunnerSink(lambda _event: None, FeedMeter(name, []), lambda: next(times))
    for reason in ("one", "one", "another", "one"):
        sink.refuse(reason, "x" * 1_000)
    assert value("quorum_feed_refused_total", feed=name) == 4
    records: list[Any] = caplog.records
    assert [(each.reason, len(each.said)) for each in records] == [("one", 200), ("another", 200), ("one", 200)]


def test_exports_lag_and_staleness_until_the_feed_ends(name: str) -> None:
    meter = FeedMeter(name, [STREAM])
    sink = FeedRunnerSink(lambda _event: None, meter, lambda: T0)
    meter.update_staleness(T0)
    labels = {"feed": name, "type": "TradeTicked", "key": KEY}
    assert value("quorum_feed_staleness_seconds", **labels) is None
    sink.put(trade(0))
    meter.update_staleness(T0 + 61 * NS_PER_S)
    assert value("quorum_feed_staleness_seconds", **labels) == 60
    assert value("quorum_feed_lag_seconds", feed=name, type="TradeTicked") == 1
    meter.forget()
    assert value("quorum_feed_staleness_seconds", **labels) is None


def test_a_book_gets_one_alert_per_code_about_its_own_instruments(name: str) -> None:
    alerts: list[FeedAlert] = []
    sink = FeedRunner(empty_log(), name, Script(), Health("test"), on_alert=alerts.append)._sink
    for key, text in ((KEY, "a"), ("ETH/USD@test", "b"), (KEY, "c")):
        sink.alert(key, Alert("feed_failing", feed=text, error="down"))
    sink.alert(KEY, Alert("feed_recovered", feed="d"))
    failing, recovered = {each.id: each for each in alerts_of(make_book([KEY]), alerts, T0)}.values()
    assert (failing.code, failing.facts["keys"], recovered.code) == ("feed_failing", KEY, "feed_recovered")
    assert failing.text == f"{alerts[0].alert.text}; {alerts[2].alert.text}"


def test_after_a_suspension_the_feed_starts_again_without_its_old_quote(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def quote(bid: float) -> QuoteTicked:
        sides: dict[str, Any] = {"bid": bid, "ask": bid + 1, "bid_size": 1.0, "ask_size": 1.0}
        return QuoteTicked(id=f"{KEY}/quote/{bid:g}", key=KEY, occurred_at=now[0], observed_at=now[0], **sides)

    def sleep(sink: Sink) -> None:
        now[0] += 8 * 3_600 * NS_PER_S
        sink.put(quote(100.0))  # it was waiting in the socket, so the feed does not look silent

    now = [T0]
    monkeypatch.setattr(f"{FeedRunner.__module__}.SteadyClock", lambda: lambda: now[0])
    host = run(Script(sleep, lambda sink: sink.put(quote(90.0))), name, lambda host: bool(sent(host)), stale_s=60)
    assert sent(host) == [quote(90.0)]


@pytest.mark.parametrize(("outage_s", "severities"), [(0.1, ["warning", "info"]), (600, [])])
def test_only_a_lasting_failure_is_an_alert(
    name: str, outage_s: float, severities: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"{FeedRunner.__module__}.OUTAGE_S", outage_s)
    feed = Script(fail("503"), fail("503"), lambda sink: sink.put(trade(1)))
    alerts = list[FeedAlert]()
    run(feed, name, lambda host: bool(sent(host)), on_alert=alerts.append)
    assert [each.alert.severity for each in alerts] == severities
