"""What changes with time: the feed, the cache, and the signals of a live book."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from quorum.api.predictions.analysis import analyze, find_subject
from quorum.api.routes import overview, predictions
from quorum.api.served_books import ServedBooks
from quorum.api.shared_results import Broadcast, Derived
from quorum.projection.timeline.run_loader import read_timeline
from quorum.projection.timeline.timeline import Timeline
from quorum.schemas.errors import NotFoundError, QuorumError
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.verdicts import VerdictGiven
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.book_view import BookView
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.patience import PATIENCE_S

pytestmark = pytest.mark.slow


def following(run: Path, **timelines: Timeline) -> ServedBooks:
    sources = ServedBooks([run], KafkaLog(Kafka(bootstrap="unused:9092")))
    views = SimpleNamespace(books={name: BookView(book=name) for name in timelines})
    sources.follower = cast("Any", SimpleNamespace(timelines=timelines, overview=views))
    return sources


def test_clients_share_each_message_and_a_stuck_one_delays_nobody() -> None:
    async def scenario() -> None:
        rounds = asyncio.Semaphore(0)
        numbers = count()
        received = asyncio.Queue[str]()
        feed = Broadcast()

        async def build() -> str:
            return str(next(numbers))

        async def serve(send: Callable[[str], Awaitable[None]]) -> None:
            async for message in feed.messages("BTC", build, lambda _: rounds.acquire()):
                await send(message)

        stuck = asyncio.create_task(serve(lambda _: asyncio.Future()))
        clients = [asyncio.create_task(serve(received.put)) for _ in range(50)]
        for message in "012":
            assert {await received.get() for _ in clients} == {message}
            clients.pop(0).cancel()
            rounds.release()
        assert not stuck.done()

    asyncio.run(scenario())


def test_a_client_that_stops_reading_is_dropped(run: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(predictions, "SEND_TIMEOUT_S", 0)
    socket = Mock(accept=AsyncMock(), receive=asyncio.Future, send_text=Mock(side_effect=lambda _: asyncio.Future()))
    socket.app.state.feed = Broadcast()
    asyncio.run(predictions.prediction_stream(socket, ServedBooks([run]), "BTC"))
    assert socket.send_text.call_count == 1


def test_the_stream_of_heads_misses_no_change(run: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(overview, "HEARTBEAT_S", 10**6)
    timeline = read_timeline(run)
    sources = following(run, a=timeline)

    async def scenario() -> None:
        events = aiter((await overview.stream(sources, Broadcast())).body_iterator)
        assert str(await anext(events)).startswith("retry")
        for seq in (7, 8, 9):
            timeline.last_seq = seq
            assert json.loads(str(await anext(events)).removeprefix("data: "))["books"][0]["last_seq"] == seq

    asyncio.run(asyncio.wait_for(scenario(), PATIENCE_S))


def test_the_cache_is_rebuilt_only_for_its_own_events(run: Path) -> None:
    async def scenario() -> None:
        whole = read_timeline(run)
        timeline = Timeline(whole.book)
        cache = Derived(list, ConsensusReached)
        first = await cache.of(timeline)
        timeline.add(whole.of(VerdictGiven))
        assert await cache.of(timeline) is first
        timeline.add(whole.of(ConsensusReached))
        assert await cache.of(timeline) == whole.of(ConsensusReached) != first

    asyncio.run(scenario())


def test_a_live_server_neither_falls_back_to_a_run_nor_picks_a_book(run: Path) -> None:
    timeline = read_timeline(run)
    assert asyncio.run(find_subject(following(run, a=timeline), "BTC", None)).source.id == "live:a"
    with pytest.raises(NotFoundError):
        asyncio.run(find_subject(following(run), "BTC", None))
    with pytest.raises(QuorumError, match=r"live:a or .* live:b"):
        asyncio.run(find_subject(following(run, a=timeline, b=timeline), "BTC", None))


def test_a_signal_expires_although_the_desk_is_down(run: Path) -> None:
    timeline = read_timeline(run)
    timeline.last_seq = next(vote.seq for vote in timeline.of(ConsensusReached) if vote.action == "BUY")
    subject = asyncio.run(find_subject(following(run, a=timeline), "BTC", None))
    assert asyncio.run(analyze(subject, "", at=timeline.now)).signal
    assert not asyncio.run(analyze(subject, "")).signal


@pytest.mark.parametrize("kind", ["anthropic", "python", "local"])
def test_texts_reach_no_model_that_costs_money_or_runs_code(run: Path, kind: Any) -> None:
    timeline = read_timeline(run)
    models = timeline.book.models
    timeline.book = replace(timeline.book, models=models | {"vader": replace(models["vader"], kind=kind)})
    subject = asyncio.run(find_subject(following(run, a=timeline), "BTC", None))
    fresh = asyncio.run(analyze(subject, "", texts=["Great news"])).fresh
    assert [answer.model for answer in fresh if answer.failure.startswith("not asked")] == ["vader"]
