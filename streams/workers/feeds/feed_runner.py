"""The host of a feed: publishes each of its events once, and restarts it when its source fails.

A feed's position is read from the log; there is no other cursor. Only the host uses clock and randomness.
"""

import asyncio
import random
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import closing
from itertools import chain
from logging import INFO, WARNING, getLogger
from typing import Any, NamedTuple

from quorum.connectors.external_data import utc
from quorum.connectors.feeds.protocol import ChargingFeed, Feed, Newest, RecentIds, SplitFinding, Stream, price_of
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.checks import EARLIEST_NS, LATEST_NS, check
from quorum.schemas.errors import FeedError, LogError, RefusedError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.events.notices import Severity
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.event_log import EventLog
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.metrics import FeedMeter
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.workers.sequencer.clock import SteadyClock

POLL_S = 0.2
"""Interval at which the host checks the clock, the log's answers and the stop signal."""
QUEUE_FULL_S = 5.0
LOGGED_CHARS = 200
LOG_EVERY_NS = 10 * NS_PER_S
"""Minimum interval between log messages with the same reason for a refusal. Every refusal is counted."""
MAX_REASONS = 1_000
OUTAGE_S = 60.0
"""Seconds for which a source must keep failing before an alert is raised.

A source that sends no events must respond for equally long before the alert is resolved.
"""
SUSPENDED_S = 5.0
"""A feed reconnects if the machine has been asleep for at least this many seconds."""
log = getLogger("quorum.feed")


class FeedAlert(NamedTuple):
    """A change in the health of an instrument's data."""

    key: str
    severity: Severity
    text: str
    is_about_hold: bool = False


CheckSplit = Callable[[str, int], SplitFinding | None]


class Suspension:
    """Notices that the machine has slept. Timers stand still meanwhile, so a feed would wake up that much too late."""

    def __init__(self, now: Callable[[], int]) -> None:
        """`now` returns the time in ns, which goes on during a suspension."""
        self._now = now
        self._known_s = self._lead_s()

    def _lead_s(self) -> float:
        return self._now() / NS_PER_S - time.monotonic()

    def has_happened(self) -> bool:
        """Return whether the machine has slept since this was created. A slow drift of the clocks does not count."""
        if (lead_s := self._lead_s()) - self._known_s >= SUSPENDED_S:
            return True
        self._known_s = lead_s
        return False


class FeedRunnerSink:
    """The sink of one feed: validates, drops recent duplicates, publishes and counts. Only the feed's loop calls it."""

    def __init__(
        self,
        send: Callable[[Event], None],
        meter: FeedMeter,
        now: Callable[[], int] = time.time_ns,
        on_alert: Callable[[FeedAlert], None] = lambda _: None,
        check_split: CheckSplit = lambda *_: "no shares",
    ) -> None:
        """`send` publishes an event; `now` returns the time in ns."""
        self._check_split = check_split
        self._send = send
        self._meter = meter
        self._now = now
        self._on_alert = on_alert
        self._recent_ids = RecentIds()
        self.since: dict[Stream, Newest] = {}
        """Newest event of each stream."""
        self.last_received_at = now()
        """When the source last sent anything, in ns."""
        self._logged: dict[str, int] = {}

    def resume(self, since: Mapping[Stream, Newest], ids: Sequence[str]) -> None:
        """Continue from the topics: `since` has the newest event of each stream, `ids` those of recent events."""
        self.since.update(since)
        for id_ in ids:
            self._recent_ids.add(id_)

    def now(self) -> int:
        return self._now()

    def heartbeat(self) -> None:
        self.last_received_at = self._now()

    def put(self, event: Event) -> None:
        self.heartbeat()
        try:
            check(event)
        except RefusedError as error:
            is_dated = EARLIEST_NS < event.occurred_at < LATEST_NS
            self.refuse(str(error), f"{event.key} at {utc(event.occurred_at)}" if is_dated else "")
            return
        stream = (type(event), event.key)
        if not self._recent_ids.add(event.id):
            self._meter.skipped("already published")
            return
        self._send(event)
        self.since[stream] = Newest(event.occurred_at, event.id, price_of(event))
        self._meter.published(event)

    def skip(self, why: str) -> None:
        self.heartbeat()
        self._meter.skipped(why)

    def refuse(self, reason: str, message: str = "") -> None:
        self._meter.refused()
        now = self._now()
        if now - self._logged.get(reason, -LOG_EVERY_NS) < LOG_EVERY_NS:
            return
        if len(self._logged) >= MAX_REASONS:
            self._logged.clear()
        self._logged[reason] = now
        log.warning("refused", extra={"reason": reason, "said": message[:LOGGED_CHARS]})

    def alert(self, key: str, severity: Severity, text: str, *, is_about_hold: bool = False) -> None:
        log.log(INFO if severity == "info" else WARNING, text)
        self._on_alert(FeedAlert(key, severity, text, is_about_hold))

    def check_split(self, key: str, at: int) -> SplitFinding | None:
        return self._check_split(key, at)


class FeedRunner(WorkerService):
    """A feed, run as part of a worker."""

    def __init__(
        self,
        event_log: EventLog,
        name: str,
        feed: Feed,
        health: Health,
        *,
        stale_s: float = 0.0,
        jitter: Callable[[], float] = random.random,
        on_alert: Callable[[FeedAlert], None] = lambda _: None,
        check_split: CheckSplit = lambda *_: "no shares",
    ) -> None:
        """`stale_s` is the silence after which the source is called again, 0 for never; `jitter` returns 0 to 1."""
        self._event_log = event_log
        self._name = name
        self._feed = feed
        self._health = health
        self._part = f"feed {name}"
        self._stale_s = stale_s
        self._jitter = jitter
        self._meter = FeedMeter(
            name, [each for each in feed.streams if each[0] is not CorporateActionTaken]
        )  # they are rare
        self._on_alert = on_alert
        self._publisher = event_log.publisher()
        self._sink = FeedRunnerSink(self._send, self._meter, SteadyClock(), on_alert, check_split)
        self._suspension = Suspension(self._sink.now)
        self._failing_since: float | None = None
        """Monotonic time of the first failure since the source last worked."""
        self._has_alerted = False
        health.probe(f"feed {name} is heard", self._silence)

    def resume(self, since: Mapping[Stream, Newest]) -> None:
        """Set where the streams in `since` start if the log has no events of them."""
        self._sink.resume(since, ())

    def turns(self) -> Turns:
        """Publish the feed's events. Raises LogError if the log does not accept them."""
        self._sink.resume(*newest_events(self._event_log, self._feed.streams))
        if isinstance(self._feed, ChargingFeed):
            self._count_published(self._feed)
        try:
            with asyncio.Runner() as runner, until_stopped():
                while True:
                    yield from self._call_source(runner)
        finally:
            self._meter.forget()
        self._publisher.confirm()

    def _count_published(self, feed: ChargingFeed) -> None:
        """On Kafka, a feed may have moved here. An embedded log has no such topic, and stays beside the feed's bill."""
        now = self._sink.now()
        for topic in dict.fromkeys(TOPIC_OF[kind] for kind, _ in self._feed.streams):
            with closing(self._event_log.tail(topic, since=now - now % NS_PER_DAY)) as tail:
                feed.count_published(chain.from_iterable(tail.catch_up()), now)

    def _call_source(self, runner: asyncio.Runner) -> Turns:
        """Run the feed until the machine has slept, or until it fails or falls silent, which is followed by a wait."""
        self._sink.heartbeat()
        began = self._sink.last_received_at
        self._suspension = Suspension(self._sink.now)
        call = runner.get_loop().create_task(self._feed.run(self._sink, dict(self._sink.since)))
        try:
            while not call.done():
                if self._suspension.has_happened():
                    log.info("reconnecting, because this machine has slept", extra={"feed": self._name})
                    return
                if self._sink.last_received_at - began >= OUTAGE_S * NS_PER_S:
                    self._note_success()
                if reason := self._silence():
                    raise FeedError(reason)  # noqa: TRY301 - it is a failure like any other
                yield 0
                self._turn(runner, asyncio.wait([call], timeout=POLL_S))
            call.result()
            raise FeedError(f"{self._name}: run() returned, but a feed must run until it is canceled")  # noqa: TRY301
        except (FeedError, OSError) as error:
            pause_s = self._pause_s(error)
            log.warning("source failed", extra={"feed": self._name, "error": str(error), "pause_s": pause_s})
            self._note_failure(error, pause_s)
            until = self._sink.now() + pause_s * NS_PER_S
            while self._sink.now() < until:
                yield 0
                self._turn(runner, asyncio.sleep(min(POLL_S, pause_s)))
            self._health.running(self._part)
        finally:
            runner.run(_cancel(call))

    def _note_failure(self, error: Exception, pause_s: float) -> None:
        if self._failing_since is None:
            self._failing_since = time.monotonic()
        if not self._has_alerted and time.monotonic() + pause_s - self._failing_since >= OUTAGE_S:
            self._has_alerted = True
            self._alert("warning", f"the feed {self._name} fails, and keeps trying: {error}")

    def _note_success(self) -> None:
        if self._has_alerted:
            self._alert("info", f"the feed {self._name} works again")
        self._failing_since = None
        self._has_alerted = False

    def _alert(self, severity: Severity, text: str) -> None:
        for key in dict.fromkeys(key for _, key in self._feed.streams):
            self._on_alert(FeedAlert(key, severity, text))

    def _turn(self, runner: asyncio.Runner, wait: Coroutine[Any, Any, object]) -> None:
        """Run the feed's event loop during a wait, then handle the log's answers."""
        runner.run(wait)
        self._publisher.poll()
        self._meter.update_staleness(self._sink.now())

    def _pause_s(self, error: Exception) -> float:
        """Return how long to wait: longer each time, randomized, and never less than the source asks for."""
        self._meter.failed()
        asked_s = getattr(error, "retry_after_s", 0.0)
        return self._health.waiting(self._part, str(error), asked_s=asked_s, draw=self._jitter())

    def _silence(self) -> str:
        """Return a message if the source is silent, otherwise an empty string."""
        silent_s = (self._sink.now() - self._sink.last_received_at) / NS_PER_S
        return f"{self._name}: silent for {silent_s:,.0f} s" if 0 < self._stale_s < silent_s else ""

    def _send(self, event: Event) -> None:
        if isinstance(event, QuoteTicked) and self._suspension.has_happened():  # it would pass for a fresh price
            self._meter.skipped("from before a suspension")
            return
        self._note_success()
        try:
            self._publisher.send(event)
        except BufferError:  # the log is slower than the source: let the source wait
            self._publisher.poll(QUEUE_FULL_S)
            try:
                self._publisher.send(event)
            except BufferError:
                raise LogError(f"{self._name}: the log has accepted no records for {QUEUE_FULL_S:g} s") from None


async def _cancel(call: asyncio.Task[Any]) -> None:
    call.cancel()
    await asyncio.wait([call])
    if not call.cancelled() and (error := call.exception()) is not None and not isinstance(error, FeedError | OSError):
        raise error


def newest_events(event_log: EventLog, streams: Sequence[Stream]) -> tuple[dict[Stream, Newest], list[str]]:
    """Return the newest event of each stream that has one in the log, and the ids of recent events."""
    oldest_first = [*event_log.newest_of(streams)][::-1]
    found = {(type(event), event.key): Newest(event.occurred_at, event.id, price_of(event)) for event in oldest_first}
    return found, [event.id for event in oldest_first]
