"""Runs a feed: publishes each of its events once, and restarts it when its source fails.

A feed's position is read from the log; there is no other cursor. Only the runner uses clock and randomness.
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
from quorum.schemas.alerts.catalog import Alert
from quorum.schemas.base import NS_PER_DAY, NS_PER_S, Event
from quorum.schemas.checks import EARLIEST_NS, LATEST_NS, check
from quorum.schemas.errors import FeedError, LogError, RefusedError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.event_log import EventLog
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.metrics import FeedMeter
from quorum.streams.supervisor.restart_loop import Turns, WorkerService, until_stopped
from quorum.streams.workers.sequencer.clock import SteadyClock

POLL_S = 0.2
"""Interval at which the runner checks the clock, the log's answers and the stop signal."""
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
    alert: Alert

    @property
    def is_about_hold(self) -> bool:
        """Whether the feed has begun or ceased to hold the instrument's prices back."""
        return self.alert.kind == "stale-data"


CheckSplit = Callable[[str, int], SplitFinding | None]


class Suspension:
    """Notices that the machine has slept. Timers stand still meanwhile, so a feed would wake up that much too late."""

    def __init__(self, now: Callable[[], int]) -> None:
        """`now` returns the time in ns, which goes on during a suspension."""
        self._now = now
        self._last_offset_s = self._clock_offset_s()

    def _clock_offset_s(self) -> float:
        """Return by how many seconds the wall clock is ahead of the monotonic clock, which stops during sleep."""
        return self._now() / NS_PER_S - time.monotonic()

    def has_happened(self) -> bool:
        """Return whether the machine has slept since this was created. A slow drift of the clocks does not count."""
        # The monotonic clock stops during sleep and the wall clock does not, so their difference jumps.
        offset_s = self._clock_offset_s()
        if offset_s - self._last_offset_s >= SUSPENDED_S:
            return True
        self._last_offset_s = offset_s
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
        """`send` publishes an event, `now` returns the time in ns, and `on_alert` receives the feed's alerts.

        `check_split` says whether a broker's count of shares confirms a suspected split. By default there are no shares
        to count.
        """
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
        self._logged_at_by_reason: dict[str, int] = {}

    def resume(self, since: Mapping[Stream, Newest], ids: Sequence[str]) -> None:
        """Continue from the topics: `since` has the newest event of each stream, `ids` those of recent events."""
        self.since.update(since)
        for id_ in ids:
            self._recent_ids.add(id_)

    def now(self) -> int:
        """Return the time in ns with which the feed stamps its events."""
        return self._now()

    def heartbeat(self) -> None:
        """Record that the source is alive, so that it does not count as silent."""
        self.last_received_at = self._now()

    def put(self, event: Event) -> None:
        """Publish an event from the feed, unless it is invalid or was published recently."""
        self.heartbeat()
        try:
            check(event)
        except RefusedError as error:
            has_valid_time = EARLIEST_NS < event.occurred_at < LATEST_NS
            self.refuse(str(error), f"{event.key} at {utc(event.occurred_at)}" if has_valid_time else "")
            return

        # A source may send events again after it reconnects.
        is_new = self._recent_ids.add(event.id)
        if not is_new:
            self._meter.skipped("already published")
            return

        self._send(event)
        newest_event_by_stream = self.since  # from which the feed resumes after a failure
        newest_event_by_stream[type(event), event.key] = Newest(event.occurred_at, event.id, price_of(event))
        self._meter.published(event)

    def skip(self, why: str) -> None:
        """Count a message that the feed leaves out on purpose. It still shows that the source is alive."""
        self.heartbeat()
        self._meter.skipped(why)

    def refuse(self, reason: str, message: str = "") -> None:
        """Count a message that the feed could not use, and log it unless the same reason was logged just before."""
        self._meter.refused()
        now = self._now()
        if now - self._logged_at_by_reason.get(reason, -LOG_EVERY_NS) < LOG_EVERY_NS:
            return

        if len(self._logged_at_by_reason) >= MAX_REASONS:  # bounds the memory
            self._logged_at_by_reason.clear()
        self._logged_at_by_reason[reason] = now
        log.warning("refused", extra={"reason": reason, "said": message[:LOGGED_CHARS]})

    def alert(self, key: str, alert: Alert) -> None:
        """Log a change in the health of the instrument `key`, and pass it on to the books that trade it."""
        log.log(INFO if alert.severity == "info" else WARNING, alert.text)
        self._on_alert(FeedAlert(key, alert))

    def check_split(self, key: str, at: int) -> SplitFinding | None:
        """Return what a broker's share count or an operator says about a split of `key`; None to ask again soon.

        The feed asks this when the price at the time `at` has jumped as it would after a split.
        """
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
        """`stale_s` is the silence after which the source is called again, 0 for never; `jitter` returns 0 to 1.

        `check_split` says whether a jump in a price is a stock split. Its default, "no shares", means that no book has
        shares whose count at a broker could tell.
        """
        self._event_log = event_log
        self._name = name
        self._feed = feed
        self._health = health
        self._service_name = f"feed {name}"
        self._stale_s = stale_s
        self._jitter = jitter
        # Corporate actions are rare, so their streams must not be measured as stale.
        self._meter = FeedMeter(name, [(kind, key) for kind, key in feed.streams if kind is not CorporateActionTaken])
        self._on_alert = on_alert
        self._publisher = event_log.publisher()
        self._sink = FeedRunnerSink(self._send, self._meter, SteadyClock(), on_alert, check_split)
        self._suspension = Suspension(self._sink.now)
        self._failing_since_s: float | None = None
        """Monotonic time of the first failure since the source last worked."""
        self._has_alerted = False
        health.probe(f"feed {name} is heard", self._why_silent)

    def resume(self, since: Mapping[Stream, Newest]) -> None:
        """Set where the streams in `since` start if the log has no events of them."""
        self._sink.resume(since, ())

    def turns(self) -> Turns:
        """Publish the feed's events. Raises LogError if the log does not accept them."""
        self._sink.resume(*newest_events(self._event_log, self._feed.streams))
        if isinstance(self._feed, ChargingFeed):  # its source bills for each event, up to a daily cap
            self._restore_todays_spending(self._feed)
        try:
            with asyncio.Runner() as runner, until_stopped():
                while True:
                    yield from self._run_feed_once(runner)
        finally:
            self._meter.forget()  # removes this feed's gauges from the metrics
        self._publisher.confirm()

    def _restore_todays_spending(self, feed: ChargingFeed) -> None:
        """Show a feed that pays for its events what was published today, so that it can count their cost.

        On Kafka, the feed may have run on another machine earlier today, and what it spent there counts toward its cap.
        """
        now = self._sink.now()
        for topic in dict.fromkeys(TOPIC_OF[kind] for kind, _ in self._feed.streams):
            with closing(self._event_log.tail(topic, since=now - now % NS_PER_DAY)) as tail:
                feed.count_published(chain.from_iterable(tail.catch_up()), now)

    def _run_feed_once(self, runner: asyncio.Runner) -> Turns:
        """Run the feed until the machine has slept, or until it fails or falls silent, which is followed by a wait."""
        self._sink.heartbeat()
        started_at = self._sink.last_received_at
        self._suspension = Suspension(self._sink.now)
        feed_task = runner.get_loop().create_task(self._feed.run(self._sink, dict(self._sink.since)))
        try:
            while not feed_task.done():
                if self._suspension.has_happened():
                    log.info("reconnecting, because this machine has slept", extra={"feed": self._name})
                    return

                # A quiet source sends no events, so staying in touch for long enough also ends an outage.
                if self._sink.last_received_at - started_at >= OUTAGE_S * NS_PER_S:
                    self._end_outage()
                if reason := self._why_silent():
                    raise FeedError(reason)  # noqa: TRY301 - it is a failure like any other
                yield 0
                self._run_loop_during(runner, asyncio.wait([feed_task], timeout=POLL_S))

            feed_task.result()  # raises the error that ended the feed
            raise FeedError(f"{self._name}: run() returned, but a feed must run until it is canceled")  # noqa: TRY301
        except (FeedError, OSError) as error:
            yield from self._pause_after_failure(runner, error)
        finally:
            runner.run(_cancel(feed_task))

    def _pause_after_failure(self, runner: asyncio.Runner, error: Exception) -> Turns:
        """Report a failure of the source, and wait until it may be tried again. Yield meanwhile, to allow a stop."""
        pause_s = self._back_off(error)
        log.warning("source failed", extra={"feed": self._name, "error": str(error), "pause_s": pause_s})
        self._alert_if_outage(error, pause_s)

        resume_at = self._sink.now() + pause_s * NS_PER_S
        while self._sink.now() < resume_at:
            yield 0
            self._run_loop_during(runner, asyncio.sleep(min(POLL_S, pause_s)))
        self._health.running(self._service_name)

    def _alert_if_outage(self, error: Exception, pause_s: float) -> None:
        """Raise one alert if the source will have been failing for `OUTAGE_S` by the end of the coming pause."""
        if self._failing_since_s is None:
            self._failing_since_s = time.monotonic()
        if not self._has_alerted and time.monotonic() + pause_s - self._failing_since_s >= OUTAGE_S:
            self._has_alerted = True
            self._alert(Alert("feed_failing", feed=self._name, error=str(error)))

    def _end_outage(self) -> None:
        """Record that the source works, and say so if its failure was reported."""
        if self._has_alerted:
            self._alert(Alert("feed_recovered", feed=self._name))
        self._failing_since_s = None
        self._has_alerted = False

    def _alert(self, alert: Alert) -> None:
        """Raise an alert for every instrument or subject that this feed publishes."""
        for key in dict.fromkeys(key for _, key in self._feed.streams):
            self._on_alert(FeedAlert(key, alert))

    def _run_loop_during(self, runner: asyncio.Runner, wait: Coroutine[Any, Any, object]) -> None:
        """Run the feed's event loop during a wait, then handle the log's answers."""
        runner.run(wait)
        self._publisher.poll()
        self._meter.update_staleness(self._sink.now())

    def _back_off(self, error: Exception) -> float:
        """Report a failure, and return the seconds to wait: more each time, and at least what the source asks for."""
        self._meter.failed()
        retry_after_s = getattr(error, "retry_after_s", 0.0)
        return self._health.waiting(self._service_name, str(error), retry_after_s=retry_after_s, jitter=self._jitter())

    def _why_silent(self) -> str:
        """Return a message if the source is silent, otherwise an empty string."""
        silent_s = (self._sink.now() - self._sink.last_received_at) / NS_PER_S
        has_limit = self._stale_s > 0  # 0 allows any silence
        return f"{self._name}: silent for {silent_s:,.0f} s" if has_limit and silent_s > self._stale_s else ""

    def _send(self, event: Event) -> None:
        """Hand an event to the publisher. Raises LogError if its queue stays full."""
        if isinstance(event, QuoteTicked) and self._suspension.has_happened():  # it would pass for a fresh price
            self._meter.skipped("from before a suspension")
            return

        self._end_outage()
        try:
            self._publisher.send(event)
        except BufferError:  # the log is slower than the source: let the source wait
            self._publisher.poll(QUEUE_FULL_S)
            try:
                self._publisher.send(event)
            except BufferError:
                raise LogError(f"{self._name}: the log has accepted no records for {QUEUE_FULL_S:g} s") from None


async def _cancel(task: asyncio.Task[Any]) -> None:
    """Cancel a feed's task and wait for it. Raise its error, unless that is an ordinary failure of the source."""
    task.cancel()
    await asyncio.wait([task])
    error = None if task.cancelled() else task.exception()
    if error is not None and not isinstance(error, FeedError | OSError):
        raise error


def newest_events(event_log: EventLog, streams: Sequence[Stream]) -> tuple[dict[Stream, Newest], list[str]]:
    """Return the newest event of each stream that has one in the log, and the ids of recent events."""
    oldest_first = [*event_log.newest_in_streams(streams)][::-1]
    newest_by_stream = {
        (type(event), event.key): Newest(event.occurred_at, event.id, price_of(event)) for event in oldest_first
    }
    return newest_by_stream, [event.id for event in oldest_first]
