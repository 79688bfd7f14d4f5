"""Only final candles are published, in order, and a missing one is requested again."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.connectors.store.protocol import FolderStore
from quorum.importers.downloads.exchange_history import ExchangeMarket
from quorum.importers.downloads.run import backfill
from quorum.schemas.base import NS_PER_S
from tests.support.agents.builders import make_book
from tests.support.connectors.feeds.faulty_venue import START_S, FaultyVenue, VirtualTime, price
from tests.support.importers.downloads.fetching import request_for


def final(*ends: int) -> list[tuple[int, float]]:
    return [(end, price(end - 1)) for end in ends]


@pytest.mark.parametrize("exchange", ["binance", "other"])
@pytest.mark.parametrize("lag_s", [0, 8, 30, 50, 200])
@pytest.mark.parametrize(("interval", "bar_s"), [("1m", 60), ("3m", 180), ("1h", 3_600)])
def test_a_lagging_candle_is_published_soon_after_it_is_final(
    exchange: str, lag_s: int, interval: str, bar_s: int
) -> None:
    venue = FaultyVenue(exchange, as_of=lambda _, at: at - lag_s, time=VirtualTime(bar_s - 20))
    run = venue.run(bar_s + lag_s + 31, publish=("bars",), transport="rest", interval=interval)
    assert (run.bars, run.alerts) == (final(bar_s), [])
    assert run.delays[0] <= lag_s + (2 if lag_s <= 30 else 30)


@pytest.mark.parametrize("transport", ["websocket", "rest"])
@pytest.mark.parametrize("ahead_s", [5, 300])
def test_a_clock_that_runs_ahead_closes_no_candle_of_a_thin_market(transport: str, ahead_s: int) -> None:
    venue = FaultyVenue("other", trades_every_s=299, time=VirtualTime(3_200))
    run = venue.run(3_800, ahead_s, publish=("bars",), transport=transport, interval="1h")
    assert run.bars == [(3_600, price(3_588))]


@pytest.mark.parametrize("resumes_at", [120, 121, 130, 999])
def test_a_stream_that_dies_in_mid_candle_does_not_decide_its_close(resumes_at: int) -> None:
    venue = FaultyVenue(is_mute=lambda _, at: 110 < at < resumes_at, as_of=lambda _, at: at - 8)
    assert venue.run(200, publish=("bars",)).bars == final(60, 120, 180)


def test_bars_are_fetched_if_their_stream_never_begins() -> None:
    assert FaultyVenue(is_mute=lambda *_: True).run(70, publish=("bars",), stale_s=0).bars == final(60)


def test_a_reconnect_before_the_first_bar_does_not_lose_it() -> None:
    venue = FaultyVenue(is_mute=lambda *_: True, as_of=lambda kind, at: at - 40 if kind == "bars" else at)
    run = venue.run(170, publish=("bars", "trades"))
    assert run.reconnects[0] < 100
    assert run.bars == final(60, 120)


@pytest.mark.parametrize("transport", ["websocket", "rest"])
@pytest.mark.parametrize("exchange", ["binance", "other"])
@pytest.mark.parametrize("lag_s", [0, 30])
def test_the_last_candle_of_a_session_settles_within_a_minute(transport: str, exchange: str, lag_s: int) -> None:
    venue = FaultyVenue(exchange, closes_at=120, as_of=lambda kind, at: at - lag_s * (kind == "bars"))
    run = venue.run(400, transport=transport)
    assert (run.bars, run.alerts) == (final(0, 60, 120), [])
    assert 45 <= run.delays[-1] < 60


@pytest.mark.parametrize("exchange", ["binance", "other"])
@pytest.mark.parametrize("listed_at", [125, 170, 200])
def test_later_candles_wait_for_one_that_replies_skip(exchange: str, listed_at: int) -> None:
    run = FaultyVenue(exchange, omits=lambda opened, at: opened == 60 and at < listed_at).run(250, transport="rest")
    assert (run.bars, run.alerts) == (final(0, 60, 120, 180, 240), [])


def test_a_candle_that_never_comes_is_reported_once() -> None:
    run = FaultyVenue(omits=lambda opened, _: opened == 60).run(310, transport="rest")
    assert (run.bars, run.severities) == (final(0, 60, 180, 240, 300), [("A", "warning")])
    assert run.delays[2] < 60  # the bar after the gap may still open a position


class SettlingVenue(FaultyVenue):
    """Its second candle closes above its high."""

    def _candle(self, opened: int, step: int, at: int) -> list[float]:
        candle = super()._candle(opened, step, at)
        candle[4] += 500 * (opened == 60)
        return candle


def test_a_close_outside_its_range_is_published_and_reported() -> None:
    run = SettlingVenue().run(190, transport="rest")
    assert run.bars == [*final(0, 60), (120, price(119) + 500), *final(180)]
    (alert,) = (each.alert for each in run.alerts if each.key == "A")
    assert (alert.code, alert.facts["start"]) == ("bar_widened", "2024-01-01T00:01:00Z")


def test_a_download_keeps_and_names_a_close_outside_its_range(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    venue = SettlingVenue(time=VirtualTime(610))
    request = request_for("binance", "bars", (START_S + 60) * 1000, (START_S + 301) * 1000)
    monkeypatch.setattr("time.time_ns", venue.time.now)
    monkeypatch.setattr(ExchangeMarket, "first_candle", lambda *_: asyncio.sleep(0))
    outcome = asyncio.run(backfill(ExchangeMarket(venue, "A"), FolderStore(tmp_path), request))
    assert outcome.widened
    assert not outcome.dropped
    assert outcome.widened.example.startswith(f"{request.instrument} on 2024-01-01T00:01:00Z: close ")


def test_a_joined_bar_waits_for_its_last_part() -> None:
    venue = FaultyVenue(omits=lambda opened, at: opened == 120 and at < 200)
    assert venue.run(230, interval="3m").bars == final(0, 180)


def test_a_failed_request_is_repeated_within_seconds() -> None:
    run = FaultyVenue(fails=lambda _, at: 60 < at < 65).run(70, transport="rest")
    assert (run.bars, run.alerts, run.reconnects) == (final(0, 60), [], [])


@pytest.mark.parametrize(("lag_s", "ahead_s", "last"), [(0, 0, 600), (30, 0, 540), (0, 120, 600)])
def test_history_has_only_final_candles_and_one_that_a_reply_skipped(lag_s: int, ahead_s: int, last: int) -> None:
    venue = FaultyVenue(as_of=lambda _, at: at - lag_s, time=VirtualTime(610))
    venue.omits = lambda opened, _: opened == 480 and venue.requests == 1
    instrument = replace(make_book().instruments[0], id="A")
    now = venue.time.now() + ahead_s * NS_PER_S
    with venue.installed():
        bars = asyncio.run(venue.feed(("trades",)).prepare([instrument], 60, now, 9))[0][instrument.id].bars
    assert [each.close for each in bars[-3:]] == [price(last - 121), price(last - 61), price(last - 1)]


def test_a_download_leaves_an_unfinished_candle_to_the_next_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    venue = FaultyVenue(as_of=lambda _, at: at - 200, time=VirtualTime(700))
    request = request_for("binance", "bars", (START_S + 60) * 1000, (START_S + 601) * 1000)
    monkeypatch.setattr("time.time_ns", venue.time.now)
    monkeypatch.setattr(ExchangeMarket, "first_candle", lambda *_: asyncio.sleep(0))
    assert asyncio.run(backfill(ExchangeMarket(venue, "A"), FolderStore(tmp_path), request)).rows == 8
    venue.time.at = 900
    assert asyncio.run(backfill(ExchangeMarket(venue, "A"), FolderStore(tmp_path), request)).rows == 2


def test_after_a_start_in_an_outage_the_missed_bar_precedes_the_first_quote() -> None:
    venue = FaultyVenue(fails=lambda _, at: at < 5_100, time=VirtualTime(5_000))
    run = venue.run(5_110, transport="rest", interval="1h")
    assert [type(each).__name__ for each in run.events if each.key == "A"][:2] == ["BarClosed", "QuoteTicked"]


def test_quotes_wait_only_seconds_for_bars_that_fail() -> None:
    run = FaultyVenue(fails=lambda kind, _: kind == "bars").run(22, transport="rest")
    assert {type(each).__name__ for each in run.events if each.key == "A"} == {"QuoteTicked"}


def test_a_bar_follows_a_long_outage_within_half_a_minute() -> None:
    venue = FaultyVenue(fails=lambda _, at: 3_595 < at < 4_900, time=VirtualTime(3_590))
    assert venue.run(4_931, publish=("bars",), transport="rest", interval="1h", stale_s=0).bars == final(3_600)


def test_later_candles_do_not_wait_for_one_that_has_long_been_missing() -> None:
    venue = FaultyVenue(omits=lambda opened, _: opened == 0, time=VirtualTime(3_500))
    run = venue.run(7_210, publish=("bars",), transport="rest", interval="1h")
    assert (run.bars, run.delays) == (final(7_200), [2])
