"""The status of a running book tells the present, and the command, the API, readiness and metrics agree on it."""

import json
import socket
from contextlib import closing
from datetime import datetime
from decimal import Decimal
from unittest.mock import Mock, patch

import msgspec
import pytest
from msgspec.structs import replace

from quorum.api.routes.overview import health_of
from quorum.api.served_books import ServedBooks
from quorum.cli.log_search import TELLTALE_TOPICS, _local_broker, live_logs
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.events.control import BookPaused, KillSwitchPulled, TradeRequested
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.topics import TOPICS
from quorum.streams.ops.status import OUT_OF_ORDER, BookStatus, status_of
from quorum.streams.ops.status_board import StatusBoard
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.metrics import REGISTRY, BookGauges
from quorum.streams.transports.kafka.cluster import TOPIC_ABSENT
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.desk.standing import state_and_stop_prices_of
from tests.support.agents.builders import BTC, ETH, make_book
from tests.support.cli.commands import quorum
from tests.support.streams.transports.embedded.rig import BOOK, Rig, running

MANUAL = replace(BOOK, strategy=replace(BOOK.strategy, rule="none"))
DAILY = replace(
    MANUAL,
    features=replace(BOOK.features, bar_s=86_400),
    risk=replace(BOOK.risk, max_price_age_s=172_800),
    instruments=(replace(BOOK.instruments[0], calendar="ny"),),
    calendars={"ny": msgspec.convert({"zone": "America/New_York", "sessions": ["09:30-16:00"]}, TradingHours)},
)


def utc(text: str) -> int:
    return int(datetime.fromisoformat(f"{text}Z").timestamp()) * NS_PER_S


def status(rig: Rig, at: int = 0) -> BookStatus:
    """Return the status at a time, after checking that all displays agree."""
    rig.now = at or rig.now
    rig.turn()
    with rig.log.of(rig.log.book).watcher() as watcher:
        found = status_of(watcher.overview.books[rig.log.book], rig.now)
    with closing(rig.log.follower(3_600)) as follower, patch("time.time_ns", lambda: rig.now):
        follower.catch_up()
        sources = ServedBooks(event_log=rig.log)
        sources.follower = follower
        ((source, timeline),) = sources.live().items()
        assert health_of(sources, source) == found
        assert timeline.state_at(timeline.last_seq).equity == found.equity
    health = Health("paper")
    health.running("desk")
    StatusBoard(health).update(found)
    assert health.readyz()[0] is not found.is_alarming
    assert REGISTRY.get_sample_value("quorum_book_equity", {"book": found.book}) == float(found.equity or 0)
    assert REGISTRY.get_sample_value("quorum_book_state", {"book": found.book, "state": found.state, "money": "paper"})
    if found.state not in OUT_OF_ORDER:  # a desk on Kafka knows the other states by itself
        host = rig.host.trading.desk
        stops: dict[tuple[str, str], float] = {
            (x.instrument, x.stop_kept): float(x.stops[0]) for x in found.holdings if x.stops
        }
        assert state_and_stop_prices_of(host, host.progress_report()) == BookGauges(found.state, found.money, stops)
    return found


def test_a_kill_removes_the_gauge_of_the_stop() -> None:
    labels = {"book": MANUAL.name, "instrument": BTC, "kept": "simulated"}
    with running(MANUAL) as rig:
        rig.trade(20)
        rig.command(TradeRequested, instrument=BTC, target="long", stop_price=900.0)
        rig.trade(3)
        assert float(status(rig).holdings[0].stops[0]) == REGISTRY.get_sample_value("quorum_book_stop", labels)
        rig.command(KillSwitchPulled)
        assert status(rig).state == "closing"
        rig.trade(3)
        assert (status(rig).state, REGISTRY.get_sample_value("quorum_book_stop", labels)) == ("killed", None)


def test_equity_follows_a_quote_between_marks() -> None:
    with running(MANUAL) as rig:
        rig.trade(20)
        rig.command(TradeRequested, instrument=BTC, target="long", stop_price=900.0)
        rig.trade(3)
        rig.send(QuoteTicked(**rig.stamp(), key=BTC, bid=1_004.0, ask=1_006.0, bid_size=1.0, ask_size=1.0))
        rig.turn()
        found = status(rig, rig.now + 7 * NS_PER_S)
        (fill,) = rig.entries(OrderFilled)
    gain = fill.quantity * (1_005 - fill.price)
    (held,) = found.holdings
    assert (found.state, found.money, found.price_age_s) == ("running", "paper", 7)
    assert (found.equity, found.pnl_today) == (BOOK.cash + gain - fill.fee, gain - fill.fee)
    assert (held.price, held.unrealised_pnl, held.stop_kept) == (1_005, round(gain, 10), "simulated")
    assert held.stops >= (Decimal(900),)


def test_a_book_runs_only_while_it_has_current_prices() -> None:
    with running(MANUAL) as rig:
        assert status(rig).state == "no prices"
        rig.tick()
        assert status(rig).state == "running"
        assert status(rig, rig.now + 300 * NS_PER_S).state == "running"
        assert status(rig, rig.now + NS_PER_S).state == "stale prices"
        rig.command(BookPaused)
        paused = status(rig)
        assert (paused.state, paused.is_alarming, paused.stale) == ("paused", True, (BTC,))
        rig.tick()
        assert not status(rig).is_alarming


def test_a_halted_book_names_its_breaker() -> None:
    with running(replace(MANUAL, breakers=replace(MANUAL.breakers, flash_move_pct=5.0))) as rig:
        rig.trade(20)
        rig.trade(3, 930.0)
        assert status(rig).lines()[1] == "the halt by flash_move ends by itself"


def test_an_instrument_without_prices_is_named() -> None:
    with running(replace(MANUAL, instruments=make_book([BTC, ETH]).instruments)) as rig:
        rig.tick()
        assert status(rig).reason.startswith(f"no current price of {ETH};")


def test_a_weekend_is_no_alarm_but_silence_after_the_open_is() -> None:
    with running(DAILY, utc("2024-03-08T20:59")) as rig:
        rig.trade(1)
        closed = status(rig, utc("2024-03-09T12:00"))
        assert (closed.state, closed.is_alarming) == ("market closed", False)
        assert closed.reason == "the market opens on Mon 2024-03-11 at 13:30 UTC"  # summer time has begun
        assert status(rig, utc("2024-03-11T13:34")).state == "running"
        assert status(rig, utc("2024-03-11T13:36")).state == "stale prices"


def test_a_book_is_down_as_soon_as_its_process_has_ended() -> None:
    with running(MANUAL) as rig:
        rig.trade(1)
    with rig.log.watcher() as watcher:
        assert status_of(watcher.overview.books[BOOK.name], rig.now).state == "no worker"


@pytest.mark.parametrize("topics", [(), ("orders", "alerts", "control"), ("paper-fills",)])
def test_a_local_broker_counts_only_with_our_topics(topics: tuple[str, ...], monkeypatch: pytest.MonkeyPatch) -> None:
    assert set(TELLTALE_TOPICS) <= {each.name for each in TOPICS}
    monkeypatch.setattr("quorum.cli.log_search._local_broker", _local_broker)
    refused = Mock(side_effect=lambda names, _: {name: TOPIC_ABSENT for name in names if name not in topics})
    monkeypatch.setattr("quorum.streams.transports.kafka.cluster.Cluster.topic_errors", refused)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        kafka = Kafka(bootstrap=f"127.0.0.1:{listener.getsockname()[1]}")
        monkeypatch.setattr("quorum.streams.transports.kafka.settings.kafka_from", lambda: kafka)
        if "paper-fills" in topics:
            with running():
                assert len(live_logs()) == 2
            return
        assert "the local broker lacks Quorum's topics" in quorum("status").err
        with running():
            assert [each["book"] for each in json.loads(quorum("status", "--json").out)["books"]] == [BOOK.name]
            assert quorum("ops", "letters").code == 0
            assert f"running books: {BOOK.name}" in quorum("control", "pause", "mistyped").err
