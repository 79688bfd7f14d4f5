"""What trips each breaker, what it blocks, and when it resets."""

from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.schemas.codec import decode, encode
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped, ConsensusFailed, TradeApproved, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import VerdictRequested
from quorum.schemas.fields import MAX_PRICE, MIN_PRICE
from tests.support.agents.answers import filled, no_verdict, verdict, wants
from tests.support.agents.builders import BTC, ETH, at, bar, clock, make_book, resume, target_book
from tests.support.agents.scene import Scene, all_of, cancels, kinds, only

DAY = 1440


def breaker_scene(start: float = 0, price: float = 100.0, models: int = 0, **breakers: Any) -> Scene:
    """Return a flat book with 100,000 in cash and two instruments that trades half of its equity at a time."""
    risk = {"order_pct": 50.0, "max_position_pct": 90.0, "max_exposure_pct": 200.0, "max_price_age_s": 10**6}
    settings = {"cooldown_min": 10} | breakers
    scene = Scene(target_book([BTC, ETH], models, risk=risk, breakers=settings, may_idle=["breakers.cooldown_min"]))
    scene.send(clock(start), bar(start + 1, price), bar(start + 1, price, key=ETH))
    return scene


def trade_at(
    scene: Scene, minutes: float, target: str, price: float, fee: str = "0", parts: int = 1, key: str = BTC
) -> None:
    """Move to a position at a price, in `parts` fills per order."""
    for order in all_of(OrderRequested, scene.send(bar(minutes, price, key=key), wants(minutes, target, key))):
        share = order.quantity / parts
        for number in range(parts):
            scene.send(filled(order, price, share, fee=fee, number=number))


def refused(scene: Scene, minutes: float, key: str = BTC) -> str:
    """Return the breaker that blocks an entry, or an empty string if the entry is approved."""
    answers = scene.send(wants(minutes, "long", key))
    if all_of(TradeApproved, answers):
        return ""
    rejected = only(TradeRejected, answers)
    assert rejected.reason == "breaker"
    scene.send(wants(minutes, "flat", key))
    return rejected.limit


# Equity


@pytest.mark.parametrize("side", ["long", "short"])
def test_a_daily_loss_beyond_the_limit_blocks_entries_until_midnight(side: str) -> None:
    sign = 1 if side == "long" else -1
    scene = breaker_scene(max_daily_loss_pct=1.0)
    trade_at(scene, 2, side, 100.0)
    assert scene.held() == sign * 500
    assert scene.send(bar(3, 100.0 - sign * 2.0)) == [], "a loss of exactly the limit is no breach"
    tripped = only(BreakerTripped, scene.send(bar(4, 100.0 - sign * 2.5)))
    assert (tripped.rule, tripped.limit, tripped.until, tripped.key) == ("daily_loss", 1.0, at(DAY), "book")
    assert tripped.value == pytest.approx(1.25)
    assert scene.send(bar(5, 100.0 - sign * 9.0)) == [], "once"
    assert refused(scene, 6, ETH) == "daily_loss"
    assert only(TradeApproved, scene.send(wants(7, "flat"))).reduce_only
    assert all_of(BreakerReset, scene.send(clock(DAY - 0.01))) == []
    reset = only(BreakerReset, scene.send(clock(DAY)))
    assert (reset.rule, reset.reason) == ("daily_loss", "new_day")
    assert refused(scene, DAY + 1, ETH) == ""


def test_the_daily_loss_is_measured_from_midnight() -> None:
    scene = breaker_scene(max_daily_loss_pct=1.0)
    trade_at(scene, 2, "long", 100.0)
    scene.send(bar(3, 98.5), clock(DAY))
    assert all_of(BreakerTripped, scene.send(bar(DAY + 1, 97.0))) == []
    assert only(BreakerTripped, scene.send(bar(DAY + 2, 96.0))).value == pytest.approx(100 * 1_250 / 99_250)


def test_a_drawdown_from_peak_equity_blocks_entries_until_resumed() -> None:
    scene = breaker_scene(max_drawdown_pct=5.0)
    trade_at(scene, 2, "long", 100.0)
    scene.send(bar(3, 120.0))
    assert scene.send(bar(4, 109.0)) == []
    tripped = only(BreakerTripped, scene.send(bar(5, 108.9)))
    assert (tripped.rule, tripped.until) == ("drawdown", 0)
    assert tripped.value == pytest.approx(100 * (1 - 104_450 / 110_000))
    assert all_of(BreakerReset, scene.send(clock(3 * DAY))) == []
    assert refused(scene, 3 * DAY + 1, ETH) == "drawdown"
    answers = scene.send(resume(3 * DAY + 2))
    assert only(BreakerReset, answers).reason == "operator"
    assert scene.send(bar(3 * DAY + 3, 108.0)) == [], "the drawdown counts from where the operator looked"
    assert refused(scene, 3 * DAY + 4, ETH) == ""
    assert only(BreakerTripped, scene.send(bar(3 * DAY + 5, 98.0))).rule == "drawdown"


def test_one_price_drop_can_trip_several_breakers_and_resume_resets_all() -> None:
    scene = breaker_scene(max_drawdown_pct=5.0, max_daily_loss_pct=5.0, flash_move_pct=5.0)
    trade_at(scene, 2, "long", 100.0)
    answers = scene.send(bar(3, 50.0))
    assert [trip.rule for trip in all_of(BreakerTripped, answers)] == ["drawdown", "daily_loss", "flash_move"]
    resets = all_of(BreakerReset, scene.send(resume(4)))
    assert [(reset.rule, reset.key) for reset in resets] == [
        ("drawdown", "book"),
        ("daily_loss", "book"),
        ("flash_move", BTC),
    ]
    assert scene.send(bar(5, 50.0)) == []


def hedged_scene() -> Scene:
    """Return a book that is long one instrument and short another by the same amount."""
    scene = breaker_scene(max_drawdown_pct=5.0, max_daily_loss_pct=5.0)
    trade_at(scene, 2, "long", 100.0)
    trade_at(scene, 2, "short", 100.0, key=ETH)
    return scene


@pytest.mark.parametrize("keys", [(BTC, ETH), (ETH, BTC)])
@pytest.mark.parametrize("close", [60.0, 160.0])
def test_losses_are_not_checked_between_two_prices_of_the_same_time(keys: tuple[str, str], close: float) -> None:
    scene = hedged_scene()
    assert all_of(BreakerTripped, scene.moment(*(bar(3, close, key=key) for key in keys))) == []


def test_a_loss_is_checked_at_the_end_of_its_moment_even_if_a_price_is_missing() -> None:
    scene = hedged_scene()
    assert all_of(BreakerTripped, scene.record(bar(3, 60.0))) == []
    tripped = all_of(BreakerTripped, scene.moment())
    assert [trip.rule for trip in tripped] == ["drawdown", "daily_loss"]


# Flash moves


@pytest.mark.parametrize("move", [1.04, 0.96])
def test_a_flash_move_halts_only_its_instrument_until_the_cooldown_ends(move: float) -> None:
    scene = breaker_scene(flash_move_pct=3.0)
    tripped = only(BreakerTripped, scene.send(bar(2, 100.0 * move)))
    assert (tripped.rule, tripped.key, tripped.until, tripped.limit) == ("flash_move", BTC, at(12), 3.0)
    assert tripped.value == pytest.approx(4.0)
    assert scene.desk.decision_due_at <= at(12)
    scene.send(bar(3, 200.0))
    assert refused(scene, 3) == "flash_move"
    assert refused(scene, 3, ETH) == ""
    assert only(BreakerTripped, scene.send(clock(12))).until == at(13), "the second move prolongs the halt"
    assert all_of(BreakerReset, scene.send(clock(12.99))) == []
    assert only(BreakerReset, scene.send(clock(13))).reason == "cooldown"
    assert refused(scene, 14) == ""


def test_a_flash_move_at_the_end_of_a_halt_extends_it() -> None:
    scene = breaker_scene(flash_move_pct=3.0)
    scene.send(bar(2, 104.0))
    assert only(BreakerTripped, scene.send(bar(12, 110.0))).until == at(22)
    assert all_of(BreakerReset, scene.send(clock(12))) == []


@pytest.mark.parametrize(("close", "trips"), [(93.0, 1), (96.5, 0)])
def test_with_daily_bars_each_day_has_its_own_loss(close: float, trips: int) -> None:
    """A daily bar arrives at midnight, before the clock event that ends the day and resets the breaker."""
    scene = breaker_scene(max_daily_loss_pct=1.0)
    trade_at(scene, 2, "long", 100.0)
    scene.send(clock(DAY))
    assert only(BreakerTripped, scene.send(bar(2 * DAY, 97.0))).until == at(3 * DAY)
    scene.send(clock(2 * DAY))
    answers = scene.send(bar(3 * DAY, close))
    assert (len(all_of(BreakerTripped, answers)), len(all_of(BreakerReset, answers))) == (trips, 1 - trips)


def test_a_daily_loss_does_not_trip_again_at_midnight() -> None:
    scene = breaker_scene(max_daily_loss_pct=1.0)
    trade_at(scene, 2, "long", 100.0)
    assert all_of(BreakerTripped, scene.send(bar(4, 90.0)))
    answers = scene.send(bar(DAY, 90.0))
    assert (all_of(BreakerTripped, answers), only(BreakerReset, answers).reason) == ([], "new_day")


def test_a_position_in_a_halted_instrument_can_be_closed() -> None:
    scene = breaker_scene(flash_move_pct=3.0)
    trade_at(scene, 2, "long", 100.0)
    scene.send(bar(3, 90.0))
    answers = scene.send(wants(3, "short"))
    assert only(TradeApproved, answers).reduce_only, "of a reversal the exit"
    refusal = only(TradeRejected, answers)
    assert (refusal.reason, refusal.limit) == ("breaker", "flash_move")


def test_a_flash_move_cancels_only_entries_in_its_instrument() -> None:
    scene = breaker_scene(flash_move_pct=3.0)
    entries = {key: only(OrderRequested, scene.send(wants(2, "long", key))) for key in (BTC, ETH)}
    assert cancels(scene.send(bar(3, 90.0))) == {entries[BTC].id}


def test_a_move_within_the_limit_does_not_trip() -> None:
    scene = breaker_scene(flash_move_pct=3.0)
    assert scene.send(bar(2, 102.9), bar(3, 100.0)) == []


# Losing streaks


def test_consecutive_losses_trip_the_breaker_and_a_win_resets_the_count() -> None:
    scene = breaker_scene(max_losing_streak=2)
    minute = 2.0
    for entry, leave in ((100.0, 99.0), (99.0, 100.0), (100.0, 99.0)):
        trade_at(scene, minute, "long", entry)
        trade_at(scene, minute + 1, "flat", leave)
        minute += 2
    assert all_of(BreakerTripped, scene.emitted) == []
    trade_at(scene, minute, "short", 99.0)
    trade_at(scene, minute + 1, "flat", 99.5)
    tripped = only(BreakerTripped, scene.emitted)
    assert (tripped.rule, tripped.limit, tripped.value) == ("losing_streak", 2.0, 2.0)
    assert tripped.until == at(minute + 1 + 10)
    assert refused(scene, minute + 2) == "losing_streak"
    scene.send(clock(minute + 11))
    assert refused(scene, minute + 12) == ""


def test_a_trade_closed_in_several_fills_counts_as_one_loss() -> None:
    scene = breaker_scene(max_losing_streak=2)
    trade_at(scene, 2, "long", 100.0, parts=5)
    trade_at(scene, 3, "flat", 99.0, parts=5)
    assert all_of(BreakerTripped, scene.emitted) == []
    trade_at(scene, 4, "long", 99.0)
    trade_at(scene, 5, "flat", 98.0, parts=4)
    assert only(BreakerTripped, scene.emitted).value == 2


@pytest.mark.parametrize(("fee", "lost"), [("0", False), ("200", False), ("300", True)])
def test_a_gain_smaller_than_its_fees_counts_as_a_loss(fee: str, lost: bool) -> None:
    scene = breaker_scene(max_losing_streak=1)
    trade_at(scene, 2, "long", 100.0, fee=fee)
    trade_at(scene, 3, "flat", 101.0, fee=fee)
    assert scene.desk.accounts.realised == Decimal(500)
    assert bool(all_of(BreakerTripped, scene.emitted)) is lost


def test_a_reversal_ends_one_trade_and_starts_the_next() -> None:
    scene = breaker_scene(max_losing_streak=2)
    trade_at(scene, 2, "long", 100.0)
    trade_at(scene, 3, "short", 99.0)
    assert all_of(BreakerTripped, scene.emitted) == []
    trade_at(scene, 4, "flat", 100.0)
    assert only(BreakerTripped, scene.emitted).rule == "losing_streak"


def test_a_single_fill_that_reverses_the_position_ends_a_trade() -> None:
    scene = breaker_scene(max_losing_streak=1)
    trade_at(scene, 2, "long", 100.0)
    scene.send(bar(3, 50.0))
    entry = all_of(OrderRequested, scene.send(wants(3, "short")))[-1]
    assert entry.quantity > scene.held(), "half of the equity at half of the price"
    assert only(BreakerTripped, scene.send(filled(entry, 50.0))).rule == "losing_streak"


# Model outages


def ask_all(scene: Scene, minutes: float, kind: str) -> list[str]:
    """Ask a question, have it answered as `kind` says, and return the rules that trip."""
    scene.record(bar(minutes - 0.1, 100.0))
    requests = all_of(VerdictRequested, scene.send(clock(minutes)))
    assert len(requests) == 2
    answers = [
        no_verdict(request) if kind == "fail" else verdict(request, "BUY" if i and kind == "split" else "HOLD")
        for i, request in enumerate(requests)
    ]
    return [trip.rule for trip in all_of(BreakerTripped, scene.send(*answers, clock(minutes + 0.5)))]


def test_consecutive_failed_votes_block_entries_until_the_cooldown_ends() -> None:
    scene = breaker_scene(models=2, max_failed_votes=2)
    scene.send(clock(15))
    assert [ask_all(scene, 30 + 15 * i, kind) for i, kind in enumerate(["fail", "split", "fail", "agree", "fail"])] == [
        []
    ] * 5
    assert ask_all(scene, 105, "fail") == ["model_outage"]
    assert refused(scene, 106) == "model_outage"
    assert "BreakerReset" in kinds(scene.send(clock(116)))
    assert refused(scene, 116) == ""


def test_abstentions_do_not_count_as_a_model_outage() -> None:
    scene = breaker_scene(models=2, max_failed_votes=1)
    for minutes, kinds_ in ((15, ("abstain", "abstain")), (30, ("abstain", "fail")), (45, ("fail", "abstain"))):
        scene.record(bar(minutes - 0.1, 100.0))
        requests = all_of(VerdictRequested, scene.send(clock(minutes)))
        answers = [
            no_verdict(request) if kind == "fail" else verdict(request, "HOLD", confidence=0.0)
            for request, kind in zip(requests, kinds_ * 2, strict=False)
        ]
        assert {failed.reason for failed in all_of(ConsensusFailed, scene.send(*answers))} == {"abstained"}
    assert all_of(BreakerTripped, scene.emitted) == []


# Without limits


def test_without_limits_nothing_trips_and_no_tick_is_due() -> None:
    scene = breaker_scene()
    trade_at(scene, 2, "long", 100.0)
    scene.send(bar(3, 10.0), bar(4, 1000.0))
    trade_at(scene, 5, "flat", 1.0)
    assert all_of(BreakerTripped, scene.emitted) == []
    assert scene.desk.decision_due_at == scene.desk.accounts.mark_at


# Against the definitions


@given(st.lists(st.floats(0.9, 1.1), min_size=1, max_size=30), st.sampled_from(["long", "short"]))
def test_breakers_trip_at_the_first_price_beyond_their_limit(moves: list[float], side: str) -> None:
    scene = breaker_scene(max_drawdown_pct=4.0, max_daily_loss_pct=3.0)
    trade_at(scene, 2, side, 100.0)
    sign = 500 if side == "long" else -500
    price = 100.0
    peak = 100_000.0
    open_rules = {"drawdown", "daily_loss"}
    for minute, move in enumerate(moves, start=3):
        price *= move
        equity = 100_000.0 + sign * (price - 100.0)
        peak = max(peak, equity)
        falls = {"drawdown": 100 * (1 - equity / peak) - 4.0, "daily_loss": 100 * (1 - equity / 100_000.0) - 3.0}
        answers = {trip.rule for trip in all_of(BreakerTripped, scene.send(bar(minute, price)))}
        for rule, past in falls.items():
            if abs(past) > 1e-9:
                assert (rule in answers) == (past > 0 and rule in open_rules)
        open_rules -= answers


@pytest.mark.parametrize("end", [0.99, 1.0])
def test_extreme_prices_neither_stop_a_book_nor_cause_unreadable_events(end: float) -> None:
    """A price of 1e300 after one of 1e-300 caused an infinite move, which no log can contain."""
    lowest = MIN_PRICE / end
    highest = MAX_PRICE * end
    strategy = {"rule": "ema_cross", "stop_atr": 50.0, "take_profit_atr": 99.0}
    scene = Scene(make_book([BTC], models=0, breakers={"flash_move_pct": 20.0}, strategy=strategy))
    answers = scene.market([lowest, highest, lowest, 1.0, highest, highest, 1e-12, 1e7, lowest] * 20)
    assert {"BreakerTripped", "TradeProposed"} <= set(kinds(answers))
    for event in answers:
        assert decode(encode(event)) == event
