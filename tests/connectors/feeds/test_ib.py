"""The Interactive Brokers feed, tested against a fake of ib_async, without a real TWS."""

import asyncio
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from math import nan
from types import SimpleNamespace
from typing import Any, Self
from unittest.mock import AsyncMock

import pytest
from ib_async import Contract, ContractDetails, RequestError

from quorum.connectors.feeds.corporate_actions import Announced, local_date
from quorum.connectors.feeds.ib import InteractiveBrokers
from quorum.connectors.feeds.protocol import Newest
from quorum.connectors.feeds.settings import IbFeed
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.account import IbContract
from quorum.schemas.errors import FeedError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.market import BarClosed, QuoteTicked
from tests.support.connectors.feeds.contract import Listener
from tests.support.connectors.feeds.faulty_venue import START_S, Run, VirtualTime
from tests.support.connectors.feeds.texts_told import RecordingSink

ES = "ES/USD@cme"
MIN_S = 60
DAY_S = 86_400
NO_DATA = "Historical Market Data Service error message:HMDS query returned no data"
EXPIRED = "NQ"
SHARE_ID = 265598


def span_of(duration: str, bar_size: str) -> int:
    """Return a duration in seconds, if both editions of IB's table of step sizes allow it with this size of bars."""
    count, unit = duration.split()
    span_s = int(count) * {"S": 1, "D": DAY_S}[unit]
    assert span_s <= DAY_S if bar_size == "1 min" else unit == "D" and span_s <= 7 * DAY_S
    return span_s


class Event:
    """The part of eventkit's `Event` that the feed uses."""

    def __init__(self) -> None:
        self._slots: list[Callable[..., Any]] = []

    def __iadd__(self, slot: Callable[..., Any]) -> Self:
        self._slots.append(slot)
        return self

    def emit(self, *args: Any) -> None:
        for slot in list(self._slots):
            slot(*args)


class Bars(list[Any]):
    def __init__(self, bars: list[Any]) -> None:
        super().__init__(bars)
        self.updateEvent = Event()


@dataclass
class Broker:
    """Fake broker behind TWS, with its bar history and connected clients."""

    history: list[Any] = field(default_factory=list)
    clients: list[Any] = field(default_factory=list)
    asked: list[dict[str, Any]] = field(default_factory=list)
    refuses: bool = False
    knows: bool = True
    underlying: str = "IND"
    """Type of the security on which a CFD is."""
    failing: set[int] = field(default_factory=set)
    """Numbers of the requests for bars that fail, from 1."""

    def bar(self, minute: int, close: float) -> Any:
        at = datetime.fromtimestamp(minute * MIN_S, UTC)
        return SimpleNamespace(date=at, open=100.0, high=110.0, low=90.0, close=close, volume=7.0)

    def trade(self, minute: int, close: float) -> None:
        """Trade in a minute: update its bar or start a new one."""
        fresh = self.bar(minute, close)
        for bars in (self.history, *(client.live for client in self.clients if client.live)):  # as ib_async does
            if bars and bars[-1].date == fresh.date:
                bars[-1] = fresh
            else:
                bars.append(fresh)
        for client in self.clients:
            if client.live is not None:
                client.live.updateEvent.emit(client.live, True)

    def bars(self, contract: Any, asked: dict[str, Any]) -> Bars:
        """Answer a request for bars. Raises RequestError."""
        self.asked.append(asked | {"contract": contract})
        span_s = span_of(asked["durationStr"], asked["barSizeSetting"])
        end = asked["endDateTime"]
        bars = [bar for bar in self.history if not end or bar.date < end]
        is_cfd = contract.secType == "CFD"
        if is_cfd and (asked["whatToShow"] == "TRADES" or self.underlying == "STK"):
            raise RequestError(1, 162, "No historical market data")
        if len(self.asked) in self.failing:
            raise RequestError(1, 162, "Historical data request pacing violation")
        if not bars:
            raise RequestError(1, 162, NO_DATA)
        return Bars([bar for bar in bars if (bars[-1].date - bar.date).total_seconds() < span_s])

    def api(self) -> Any:  # noqa: C901 - fakes a whole module
        broker = self

        class IB:
            RaiseRequestErrors = False

            def __init__(self) -> None:
                self.disconnectedEvent = Event()
                self.errorEvent = Event()
                self.live: Bars | None = None
                self.ticker: Any = None

            async def connectAsync(self, *where: object, **how: object) -> None:  # noqa: N802
                assert how["readonly"]
                if broker.refuses:
                    raise ConnectionRefusedError(111, "Connect call failed")
                broker.clients.append(self)

            async def qualifyContractsAsync(self, *contracts: Any) -> list[Any]:  # noqa: N802
                return [each if broker.knows and each.symbol != EXPIRED else None for each in contracts]

            async def reqContractDetailsAsync(self, contract: Any) -> list[Any]:  # noqa: N802
                return [ContractDetails(contract, underConId=SHARE_ID, underSecType=broker.underlying)]

            async def reqHistoricalDataAsync(self, contract: Any, **asked: Any) -> Bars:  # noqa: N802
                try:
                    bars = broker.bars(contract, asked)
                except RequestError as error:
                    self.errorEvent.emit(error.reqId, error.code, error.message, contract)
                    if self.RaiseRequestErrors:
                        raise
                    bars = Bars([])
                if asked["keepUpToDate"]:
                    self.live = bars
                return bars

            async def reqCurrentTimeAsync(self) -> datetime:  # noqa: N802
                return datetime.now(UTC)

            def reqMktData(self, contract: Any) -> Any:  # noqa: N802
                self.ticker = SimpleNamespace(updateEvent=Event())
                return self.ticker

            def disconnect(self) -> None:
                if self in broker.clients:
                    broker.clients.remove(self)

        return SimpleNamespace(IB=IB, Contract=Contract, RequestError=RequestError)


@pytest.fixture
def broker(monkeypatch: pytest.MonkeyPatch) -> Broker:
    broker = Broker()
    monkeypatch.setitem(sys.modules, "ib_async", broker.api())
    return broker


def settings(**chosen: Any) -> IbFeed:
    future = IbContract(type="future", symbol="ES", exchange="CME", expiry="202512")
    return IbFeed(contracts={ES: future}, **chosen)


def bar_ids(*minutes: int) -> list[str]:
    return [f"{ES}/bar60/{minute * NS_PER_MIN}" for minute in minutes]


NOW = int(time.time()) // MIN_S


def listen(chosen: IbFeed) -> Listener:
    """Return a listener whose clock always shows 30 s past minute `NOW`."""
    listener = Listener(InteractiveBrokers("es", chosen))
    listener.sink._now = lambda: NOW * NS_PER_MIN + 30 * NS_PER_S
    return listener


def test_names_the_extra_to_install_if_ib_async_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "ib_async", None)
    with pytest.raises(FeedError, match=r'^feed es: ib_async is not installed; .*\[live\]"$'):
        InteractiveBrokers("es", settings())


def test_rejects_a_bar_interval_that_ib_does_not_offer(broker: Broker) -> None:
    with pytest.raises(FeedError, match="IB has no bars of 3m; set interval to one of 1m, 5m"):
        InteractiveBrokers("es", settings(interval="3m"))


def test_a_bar_is_emitted_once_when_the_next_one_starts(broker: Broker) -> None:
    async def scenario() -> None:
        now = NOW
        listener = listen(settings())
        broker.trade(now - 1, 101.0)
        async with listener.running() as task:
            await listener.until(lambda: bool(broker.clients and broker.clients[0].live), task, "a subscription")
            broker.trade(now - 1, 102.0)
            await asyncio.sleep(0.05)
            assert listener.events == []
            broker.trade(now, 103.0)
            await listener.wait_for_events(bar_ids(now - 1), task)
        (bar,) = listener.events
        assert isinstance(bar, BarClosed)
        assert (bar.close, bar.volume, bar.occurred_at) == (102.0, 7.0, now * NS_PER_MIN)

    asyncio.run(scenario())


def test_an_expired_contract_raises_an_alert_and_the_others_get_their_bars(
    broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        expired = IbContract(type="future", symbol=EXPIRED, exchange="CME", expiry="202003")
        listener = listen(IbFeed(contracts={"NQ/USD@cme": expired} | settings().contracts))
        alerts: list[tuple[str, str]] = []
        monkeypatch.setattr(listener.sink, "alert", lambda key, alert: alerts.append((key, alert.severity)))
        broker.trade(NOW - 1, 101.0)
        async with listener.running() as task:
            await listener.until(lambda: bool(broker.clients and broker.clients[0].live), task, "a subscription")
            broker.trade(NOW, 103.0)
            await listener.wait_for_events(bar_ids(NOW - 1), task)
        assert alerts == [("NQ/USD@cme", "critical")]

    asyncio.run(scenario())


def test_backfills_bars_missed_while_tws_was_disconnected(broker: Broker) -> None:
    async def scenario() -> None:
        now = NOW
        listener = listen(settings())
        newest = Newest((now - 9) * NS_PER_MIN, bar_ids(now - 10)[0])
        listener.sink.resume({(BarClosed, ES): newest}, bar_ids(now - 10))
        for minute in range(now - 12, now + 1):
            broker.trade(minute, 100.0 + minute % 7)
        async with listener.running() as task:
            await listener.wait_for_events(bar_ids(*range(now - 9, now)), task)
            await listener.until(lambda: bool(broker.clients), task, "a connection")
            broker.clients[0].disconnectedEvent.emit()
            await listener.until(lambda: bool(listener.failures), task, "the loss")
            broker.trade(now + 1, 104.0)
            await listener.wait_for_events(bar_ids(*range(now - 9, now + 1)), task)
        assert listener.failures == ["es: the connection to TWS was lost"]
        assert not broker.clients

    asyncio.run(scenario())


@pytest.mark.parametrize("failing", [set(), {2}])
@pytest.mark.parametrize(("interval", "minutes", "days"), [("1m", 1, 2), ("5m", 5, 8), ("1h", 60, 0), ("1h", 60, 20)])
def test_a_long_gap_is_filled_whole_by_requests_that_ib_allows(
    broker: Broker, interval: str, minutes: int, days: int, failing: set[int]
) -> None:
    now = START_S // MIN_S // minutes * minutes
    opens = range(now - days * 1440 - 2 * minutes, now + 1, minutes)
    broker.history = [broker.bar(minute, 100.0) for minute in opens]
    broker.failing = failing
    feed = InteractiveBrokers("es", settings(interval=interval, backfill_s=30 * DAY_S))
    clock = VirtualTime()
    sink = RecordingSink(clock.now)
    clock.run(feed.run(sink, {(BarClosed, ES): Newest(opens[0] * NS_PER_MIN, "")}), 20)
    assert [bar.occurred_at // NS_PER_MIN for bar in sink.events] == list(opens[1:])


def test_a_first_start_publishes_no_old_bars(broker: Broker) -> None:
    now = START_S // MIN_S // 5 * 5
    broker.history = [broker.bar(now - minute, 100.0) for minute in range(100, -1, -5)]
    assert Run(InteractiveBrokers("es", settings(interval="5m")), VirtualTime(), 20).events == []


def test_a_subscription_that_found_no_bars_is_repeated(broker: Broker) -> None:
    Run(InteractiveBrokers("es", settings()), VirtualTime(), 90)
    assert sum(each["keepUpToDate"] for each in broker.asked) == 2


@pytest.mark.parametrize(("underlying", "con_id", "shown"), [("IND", 0, "MIDPOINT"), ("STK", SHARE_ID, "TRADES")])
def test_a_cfd_has_its_midpoints_or_the_bars_of_its_share(
    broker: Broker, underlying: str, con_id: int, shown: str
) -> None:
    broker.underlying = underlying
    broker.history = [broker.bar(START_S // MIN_S, 100.0)]
    feed = InteractiveBrokers("cfd", IbFeed(contracts={"A": IbContract(type="cfd", symbol="X")}))
    assert len(Run(feed, VirtualTime(), 170).of(BarClosed)) == 1
    assert {(each["contract"].conId, each["whatToShow"]) for each in broker.asked} == {(con_id, shown)}


def test_emits_only_changed_quotes_with_both_sides(broker: Broker) -> None:
    async def scenario() -> None:
        listener = listen(settings(publish=("quotes",)))
        at = datetime.fromtimestamp(NOW * MIN_S + 29, UTC)

        async with listener.running() as task:
            await listener.until(lambda: bool(broker.clients and broker.clients[0].ticker), task, "a subscription")
            ticker = broker.clients[0].ticker
            for bid, ask in (
                (nan, 100.25),
                (100.0, 100.25),
                (100.0, 100.25),
                (-1, 100.25),
                (101, 100),
                (100.25, 100.5),
            ):
                vars(ticker).update(time=at, bid=bid, ask=ask, bidSize=3.0, askSize=4.0)
                ticker.updateEvent.emit(ticker)
            await listener.until(lambda: len(listener.events) == 2, task, "two quotes")
        quotes = [event for event in listener.events if isinstance(event, QuoteTicked)]
        assert [(quote.bid, quote.ask) for quote in quotes] == [(100.0, 100.25), (100.25, 100.5)]
        assert len(set(listener.ids)) == 2
        assert all(quote.observed_at // NS_PER_S - quote.occurred_at // NS_PER_S < 60 for quote in quotes)

    asyncio.run(scenario())


def test_ib_errors_are_reported_but_data_farm_notices_are_not(broker: Broker) -> None:
    async def scenario() -> None:
        listener = listen(settings())
        async with listener.running() as task:
            await listener.until(lambda: bool(broker.asked), task, "a request without data")
            broker.clients[0].errorEvent.emit(-1, 2104, "Market data farm connection is OK", None)
            broker.clients[0].errorEvent.emit(4, 162, "Historical Market Data Service error", None)
        assert [reason.partition(": ")[2] for reason in listener.refused] == ["IB reports error 162"]

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("refuses", "knows", "sentence"),
    [
        (True, True, "cannot connect to TWS or IB Gateway at 127.0.0.1:7497"),
        (False, False, f"or several, for {ES}; check"),
    ],
)
def test_an_unreachable_tws_or_unknown_contract_is_a_clear_error(
    broker: Broker, refuses: bool, knows: bool, sentence: str
) -> None:
    broker.refuses = refuses
    broker.knows = knows
    listener = listen(settings())
    with pytest.raises(FeedError, match=sentence):
        asyncio.run(listener.feed.run(listener.sink, {}))
    assert not broker.clients


@pytest.mark.parametrize("code", [1101, 10182])
def test_subscribes_again_when_ib_has_dropped_the_subscriptions(broker: Broker, code: int) -> None:
    async def scenario() -> None:
        listener = listen(settings(publish=("quotes",)))
        async with listener.running() as task:
            await listener.until(lambda: bool(broker.clients), task, "a connection")
            (first,) = broker.clients
            first.errorEvent.emit(-1, code, "", None)
            await listener.until(lambda: any(c is not first and c.ticker for c in broker.clients), task, "another")

    asyncio.run(scenario())


@pytest.mark.parametrize("kind", ["quotes", "bars"])
@pytest.mark.parametrize("is_open", [True, False])
def test_a_silent_subscription_is_renewed_only_if_the_contract_trades(
    broker: Broker, monkeypatch: pytest.MonkeyPatch, kind: str, is_open: bool
) -> None:
    clock = VirtualTime()

    def history(_: Broker) -> list[Any]:
        return [broker.bar(START_S // MIN_S + n, 100.0) for n in range(1 + is_open * int(clock.at // MIN_S))]

    monkeypatch.setattr(Broker, "history", property(history), raising=False)
    run = Run(InteractiveBrokers("es", settings(publish=(kind,))), clock, 170)
    assert (run.severities, len(run.reconnects)) == ([(ES, "warning")] * is_open, is_open)
    assert len(run.events) == (1 + is_open if kind == "bars" else 0)


@pytest.mark.usefixtures("broker")
def test_us_stocks_get_their_actions_from_yahoo_and_others_a_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = VirtualTime()
    yahoo = SimpleNamespace(
        fetch_actions=AsyncMock(return_value=[Announced("BRK-B", local_date(clock.now()), "split", 4)])
    )
    monkeypatch.setitem(sys.modules, "quorum.connectors.feeds.yahoo", yahoo)
    monkeypatch.setattr("quorum.connectors.feeds.ib.find_spec", bool)
    stocks = {
        "A": IbContract(type="stock", symbol="BRK B"),
        "B": IbContract(type="stock", symbol="SAP", currency="EUR"),
    }
    run = Run(InteractiveBrokers("ib", IbFeed(contracts=stocks)), clock, 30)
    assert ([each.per_share for each in run.of(CorporateActionTaken)], run.severities) == ([4], [("B", "warning")])
