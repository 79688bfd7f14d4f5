"""A dead stream is noticed, reported and replaced by requests, and a quiet market is left alone."""

from itertools import pairwise

import pytest

from quorum.schemas.events.market import QuoteTicked, TradeTicked
from tests.support.connectors.feeds.faulty_venue import FaultyVenue, price

KINDS = ("quotes", "trades", "bars")


@pytest.mark.parametrize("dead", KINDS)
@pytest.mark.parametrize("dies_at", [0, 100])
def test_one_dead_stream_among_live_ones_is_reconnected_and_reported(dead: str, dies_at: int) -> None:
    venue = FaultyVenue()
    venue.is_mute = lambda kind, at: kind == dead and at > dies_at and venue.connections == 1
    run = venue.run(310, publish=KINDS)
    (reconnected_at,) = run.reconnects
    assert 59 <= reconnected_at - dies_at <= 90
    assert run.severities == [("A", "warning"), ("A", "info")]
    assert dead in run.alerts[0].alert.facts["stream"]
    assert run.bars == [(end, price(end - 1)) for end in range(0, 301, 60)]
    assert [each.price for each in run.of(TradeTicked)] == [price(at) for at in range(11, 310)]


def test_quotes_that_stay_dead_are_polled_with_one_alert_and_ever_fewer_reconnects() -> None:
    run = FaultyVenue(is_mute=lambda kind, at: kind == "quotes" and at > 100).run(1_100)
    assert run.severities == [("A", "warning")]
    assert [round(b - a) for a, b in pairwise(run.reconnects)] == [120, 240, 480]
    bids = [each.bid for each in run.of(QuoteTicked) if each.bid > price(135)]
    assert max(b - a for a, b in pairwise([price(135), *bids, price(1_100)])) <= 10


def test_a_snapshot_after_each_reconnect_is_no_recovery() -> None:
    venue = FaultyVenue()
    greeted = set[int]()

    def is_mute(kind: str, _at: float) -> bool:
        if kind == "quotes" and venue.connections not in greeted:
            greeted.add(venue.connections)
            return False
        return kind == "quotes"

    venue.is_mute = is_mute
    assert venue.run(600).severities == [("A", "warning")]


@pytest.mark.parametrize("transport", ["websocket", "rest"])
@pytest.mark.parametrize("publish", [KINDS, ("bars",), ("quotes",)])
@pytest.mark.parametrize("market", ["closed", "thin"])
def test_a_quiet_market_raises_no_alarm(transport: str, publish: tuple[str, ...], market: str) -> None:
    venue = FaultyVenue(closes_at=120) if market == "closed" else FaultyVenue("other", trades_every_s=200)
    run = venue.run(1_590, publish=publish, transport=transport, poll_s=20)
    assert (run.alerts, run.reconnects) == ([], [])
    assert run.silent_s < 60  # or the host would reconnect


@pytest.mark.parametrize("interval", ["1m", "1h"])
def test_healthy_streams_need_no_requests_after_the_start(interval: str) -> None:
    venue = FaultyVenue()
    run = venue.run(400, publish=KINDS, interval=interval)
    assert (run.alerts, run.reconnects, venue.requests) == ([], [], 2)


@pytest.mark.parametrize("dead", KINDS)
@pytest.mark.parametrize("fault", ["frozen", "failing"])
def test_a_polled_stream_that_breaks_is_reported_while_the_others_go_on(dead: str, fault: str) -> None:
    venue = FaultyVenue()
    if fault == "frozen":
        venue.as_of = lambda kind, at: min(at, 100) if kind == dead else at
    else:
        venue.fails = lambda kind, at: kind == dead and at > 100
    run = venue.run(310, publish=KINDS, transport="rest", quote_every_s=2)
    assert ([severity for key, severity in run.severities if key == "A"], run.reconnects) == (["warning"], [])
    assert dead in run.alerts[0].alert.facts["stream"]
    assert run.bars[-1] == ((60, price(59)) if dead == "bars" else (300, price(299)))
    is_quoted = run.of(QuoteTicked)[-1].observed_at > venue.time.now() - 120e9
    assert is_quoted == (dead != "quotes")  # a repeated old quote would keep paper stops from filling


def test_frozen_candles_are_reported_at_a_venue_that_omits_empty_ones() -> None:
    venue = FaultyVenue("other", as_of=lambda kind, at: min(at, 119) if kind == "bars" else at)
    assert venue.run(1_500, transport="rest").severities == [("A", "warning")]
