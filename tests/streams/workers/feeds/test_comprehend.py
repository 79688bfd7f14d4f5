"""Amazon Comprehend beside the lexicons: each hour is measured completely and paid once within the cap, or omitted."""

from collections.abc import Sequence
from decimal import Decimal

import msgspec
import pytest

from quorum.connectors.models.comprehend import cost
from quorum.connectors.models.provider import FREE, CallError
from quorum.lake.processed.sentiment import LEXICONS
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.checks import check
from quorum.schemas.events.texts import NewsPublished, SentimentMeasured, TweetPosted
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.workers.feeds.comprehend import DailySpending, Measurer
from quorum.streams.workers.feeds.windows import sentiment_windows
from quorum.streams.workers.gateway.rate_limits import FAILURES_IN_A_ROW, OPEN_NS
from tests.support.lake.processed.trades import AT

HOUR_NS = 3_600_000_000_000
UNIT = Decimal("0.0001")
TEXT_USD = 3 * UNIT
UNREACHABLE = CallError("unavailable", "nobody there", FREE)
CUT = CallError("unavailable", "cut")


class Scores:
    """Service that returns or raises each item of its script in turn, and then returns 0.5."""

    def __init__(self, *script: float | CallError) -> None:
        self.script = list(script)
        self.calls: list[list[str]] = []

    def scores(self, texts: Sequence[str], within_s: float) -> list[float]:
        assert within_s > 0
        self.calls.append(list(texts))
        does = self.script.pop(0) if self.script else 0.5
        if isinstance(does, CallError):
            raise does
        return [does] * len(texts)


class Memory:
    """In-memory store of spending that counts its writes."""

    def __init__(self, spending: DailySpending = DailySpending()) -> None:  # noqa: B008 - it is frozen
        self.stored = spending
        self.written = 0

    def read(self) -> DailySpending:
        return self.stored

    def write(self, spending: DailySpending) -> None:
        self.stored = spending
        self.written += 1


class Worker:
    """A worker's sentiment windows with a Comprehend reader and an adjustable clock."""

    def __init__(
        self,
        service: Scores,
        cap: str = "1",
        spending: Memory | None = None,
        published: Sequence[Event] = (),
    ) -> None:
        self.service = service
        self.spending = spending or Memory()
        self.now = AT
        self.asked: list[int] = []
        self.recorded = {event.id: event for event in published if isinstance(event, SentimentMeasured)}
        self.reader = Measurer(service, Decimal(cap), self.spending, self.recall, clock=lambda: self.now)

    def recall(self, occurred_at: int) -> dict[str, SentimentMeasured]:
        self.asked.append(occurred_at)
        return self.recorded

    def emitted(self, *texts: TweetPosted | NewsPublished) -> list[SentimentMeasured]:
        windows = sentiment_windows(self.reader.measure)
        for offset, text in enumerate(texts):
            windows.add(text, ("tweets", 0), offset)
        events = list(windows.emit(AT + 10**15))
        assert all(isinstance(event, SentimentMeasured) for event in events)
        return [event for event in events if isinstance(event, SentimentMeasured)]

    def measures(self, *texts: TweetPosted | NewsPublished) -> list[SentimentMeasured]:
        """Return Comprehend's measurements; assert that those of the lexicons are unaffected."""
        events = self.emitted(*texts)
        measured = [event for event in events if event.lexicon == "Comprehend"]
        plain = sentiment_windows()
        for offset, text in enumerate(texts):
            plain.add(text, ("tweets", 0), offset)
        assert [event for event in events if event.lexicon != "Comprehend"] == list(plain.emit(AT + 10**15))
        return measured


def tweet(number: int, text: str = "a great win", hour: int = 0, key: str = "BTC") -> TweetPosted:
    at = AT + hour * HOUR_NS + number
    return TweetPosted(id=f"t-{key}-{hour}-{number}", key=key, occurred_at=at, observed_at=at, author="ann", text=text)


def count(outcome: str) -> float:
    return metrics.REGISTRY.get_sample_value("quorum_comprehend_hours_total", {"outcome": outcome}) or 0.0


def test_measures_an_hour_alongside_the_lexicons() -> None:
    worker = Worker(Scores(0.5, -0.7))
    article = NewsPublished(
        id="n", key="BTC", occurred_at=AT, observed_at=AT + 99, source="wire", title="Up", text="Far up."
    )
    events = worker.emitted(*(tweet(n) for n in range(29)), tweet(28), tweet(30, "  \n"), article)
    assert [event.lexicon for event in events] == [*(each.lexicon for each in LEXICONS), "Comprehend"]
    measured = events[-1]
    check(measured)
    assert measured.id == f"BTC/sentiment3600-comprehend/{AT}"
    assert len({event.id for event in events}) == len(events)
    assert (measured.tweets, measured.news, measured.sources) == (29, 1, {"ann": 29, "wire": 1}), (
        "a blank text has no tone"
    )
    assert [len(call) for call in worker.service.calls] == [25, 5]
    assert "Up. Far up." in worker.service.calls[0]
    assert measured.mean_score == pytest.approx((25 * 0.5 - 5 * 0.7) / 30, abs=1e-4)
    assert (measured.positive_share, measured.negative_share) == (0.8333, 0.1667)
    assert worker.spending.stored == DailySpending(AT // NS_PER_DAY, 30 * TEXT_USD)
    assert events[0].occurred_at == measured.occurred_at
    assert events[0].observed_at == measured.observed_at


@pytest.mark.parametrize("outcome", ["refused", "throttled", "timeout", "unavailable", "unparsable"])
def test_a_partly_failed_hour_is_omitted_and_the_next_is_measured(outcome: str, caplog: object) -> None:
    worker, before = Worker(Scores(0.5, CallError(outcome, "the reason"))), count(outcome)  # type: ignore[arg-type]
    (measured,) = worker.measures(*(tweet(n) for n in range(60)), tweet(0, hour=1))
    assert measured.occurred_at == AT + 2 * HOUR_NS
    assert [len(call) for call in worker.service.calls] == [25, 25, 1], "what cannot be whole is not paid on"
    assert count(outcome) == before + 1


def test_does_not_send_blank_texts() -> None:
    worker = Worker(Scores())
    assert worker.measures(tweet(1, " "), tweet(2, "")) == []
    assert worker.service.calls == []


def test_skips_an_hour_that_would_exceed_the_cap() -> None:
    worker = Worker(Scores(), str(60 * TEXT_USD))
    before = count("over_budget")
    events = worker.measures(
        *(tweet(n) for n in range(40)), *(tweet(n, hour=1) for n in range(21)), *(tweet(n, hour=2) for n in range(20))
    )
    assert [(event.occurred_at - AT) // HOUR_NS for event in events] == [1, 3]
    assert sum(cost(call) for call in worker.service.calls) == 60 * TEXT_USD
    assert count("over_budget") == before + 1
    worker.now += NS_PER_DAY
    assert len(worker.measures(*(tweet(n, hour=3) for n in range(21)))) == 1, "the budget resets the next day"


def test_spending_before_a_restart_counts_toward_the_cap() -> None:
    spending = Memory()
    assert len(Worker(Scores(), str(50 * TEXT_USD), spending).measures(*(tweet(n) for n in range(40)))) == 1
    again = Worker(Scores(), str(50 * TEXT_USD), spending)
    assert again.measures(*(tweet(n, hour=1) for n in range(11))) == []
    assert len(again.measures(*(tweet(n, hour=2) for n in range(10)))) == 1
    assert Worker(Scores(), str(TEXT_USD), spending).measures(tweet(1, hour=3)) == [], "under a lower cap too"


def test_saves_the_cost_before_the_call() -> None:
    class Watching(Scores):
        def scores(self, texts: Sequence[str], within_s: float) -> list[float]:
            seen.append(spending.stored.usd)
            return super().scores(texts, within_s)

    seen: list[Decimal] = []
    spending = Memory()
    Worker(Watching(), spending=spending).measures(*(tweet(n) for n in range(30)), tweet(1, hour=1))
    assert seen == [30 * TEXT_USD, 30 * TEXT_USD, 31 * TEXT_USD]


def test_an_unreachable_service_costs_nothing_but_a_broken_call_does() -> None:
    worker = Worker(Scores(UNREACHABLE, CUT), str(2 * TEXT_USD))
    assert worker.measures(tweet(1), tweet(1, hour=1)) == []
    assert len(worker.measures(tweet(1, hour=2))) == 1
    assert worker.measures(tweet(1, hour=3)) == []


def test_a_published_hour_is_repeated_unchanged_and_not_paid_again() -> None:
    events = Worker(Scores(0.9)).emitted(tweet(1), tweet(1, hour=1))
    again = Worker(Scores(-0.9), published=events[:3])
    assert again.emitted(tweet(1), tweet(1, hour=1))[:5] == events[:5]
    assert len(again.service.calls) == 1, "only for the hour that was not published"
    assert again.asked == [AT + HOUR_NS], "the end of the first hour"


def test_pauses_calls_after_repeated_failures() -> None:
    worker = Worker(Scores(*[CUT] * FAILURES_IN_A_ROW))
    texts = [tweet(1, hour=hour) for hour in range(FAILURES_IN_A_ROW + 3)]
    assert worker.measures(*texts) == []
    assert len(worker.service.calls) == FAILURES_IN_A_ROW
    worker.now += OPEN_NS
    assert len(worker.measures(tweet(1, hour=20), tweet(1, hour=21))) == 2


def test_spending_round_trips_through_json() -> None:
    spending = DailySpending(20_000, Decimal("0.0123"))
    assert msgspec.json.decode(msgspec.json.encode(spending), type=DailySpending) == spending
