"""What a book does with the answers of its own rule."""

from decimal import Decimal
from typing import Any

import pytest

from quorum.agents.desk import Desk
from quorum.agents.policy.setting_changes import Outstanding, change_refusal, differences
from quorum.market.frame import Frame
from quorum.schemas.base import Event
from quorum.schemas.book.code import Code
from quorum.schemas.codec import decode
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import (
    BreakerTripped,
    ConfirmationRequested,
    PositionWanted,
    TradeProposed,
    TradeRejected,
)
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.operations import AlertRaised
from quorum.strategies.host.host import CodeHost
from quorum.strategies.runtime import UntrustedError, live
from tests.support.agents.answers import canceled, filled, vote
from tests.support.agents.builders import BTC, ETH, at, bar, clock, confirm, kill, pause, resume, tweet
from tests.support.agents.scene import Scene, all_of, cancels, only
from tests.support.agents.trading import fill_all, orders_in, targets
from tests.support.replay.market import engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.live import LiveBook
from tests.support.strategies.rules import rule_book, rule_file

BY_PRICE = "return LONG if bar.close > 100 else SHORT if bar.close < 100 else FLAT"


def scene_of(body: str, parameters: str = "", *, reenter: bool = True, **sections: Any) -> Scene:
    scene = Scene(rule_book(rule_file(body, parameters, "", f"@rule(reenter={reenter})"), **sections))
    scene.send(clock(0))
    return scene


def test_code_from_a_journal_runs_only_if_it_is_trusted() -> None:
    with pytest.raises(BookError, match="is not trusted"):
        CodeHost(Desk(rule_book(rule_file("return LONG", above="1 / 0"))), live())


def test_the_rule_waits_for_its_indicators_and_takes_the_settings_of_the_book() -> None:
    scene = scene_of("return size", "mean=sma(9), size=1", strategy={"with": {"mean.period": 3, "size": -0.25}})
    assert scene.market([106, 103]) == []
    answers = scene.market([100], start=3)
    assert only(TradeProposed, answers).reason == "mine.py wants short: mean 103"
    assert (orders_in(answers)["entry"].side, orders_in(answers)["entry"].quantity) == ("sell", Decimal(25))


def test_terms_reach_the_orders_and_a_limit_is_never_rounded_against_the_book() -> None:
    orders = orders_in(scene_of("return Want(LONG, stop=90, take_profit=120, limit=99.509)").market([100]))
    assert (orders["entry"].order_type, orders["entry"].limit_price) == ("limit", Decimal("99.5"))
    assert orders["entry"].expires_at == 0
    assert (orders["stop"].trigger_price, orders["take_profit"].trigger_price) == (Decimal(90), Decimal(120))


@pytest.mark.parametrize(("stop", "expected"), [(99, (99, None)), (50, (None, 4))])
def test_the_nearer_stop_of_rule_and_book_counts(stop: int, expected: tuple[int | None, int | None]) -> None:
    scene = scene_of(f"return Want(LONG, stop={stop})", strategy={"stop_atr": 2})
    assert not orders_in(scene.send(bar(1, 100, 101, 99), bar(2, 100, 101, 99))), "the ATR is not known yet"
    order = orders_in(scene.send(bar(3, 100, 101, 99)))["stop"]
    assert (order.trigger_price, order.trigger_distance) == expected


@pytest.mark.parametrize("terms", ["stop=101", "stop=99, limit=98", "take_profit=99"])
def test_a_passed_level_rejects_the_entry_once(terms: str) -> None:
    answers = scene_of(f"return Want(LONG, {terms})", reenter=False, strategy={"stop_atr": 2}).market([100] * 5)
    assert sum(each.reason.startswith("the price has passed the") for each in all_of(TradeRejected, answers)) == 1
    assert not orders_in(answers)


def test_an_entry_that_is_confirmed_beyond_its_stop_is_rejected() -> None:
    scene = scene_of("return Want(LONG, stop=98)", risk={"confirm_above_notional": 1})
    request = only(ConfirmationRequested, scene.market([100, 95]))
    answers = scene.send(confirm(2, request.id))
    assert (only(TradeRejected, answers).reason, orders_in(answers)) == ("the price has passed the stop", {})


@pytest.mark.parametrize(
    ("first", "low", "prices"), [(100, 90, [99, 93.5]), (95, 90, [99, 95]), (100, 98, [99]), (100, 99.5, [])]
)
def test_the_bar_that_fills_a_limit_can_hit_its_stop_but_not_its_target(first: int, low: float, prices: Any) -> None:
    assert bracket_fills(bar(2, 100), bar(3, 100, 104, low, open=first), bar(4, 100)) == prices


def test_a_limit_fills_in_the_bar_of_its_arrival_if_that_closes_through_it() -> None:
    assert bracket_fills(bar(2, 98.5, 100, 96, open=100), bar(3, 100)) == [99, 96.5]
    assert bracket_fills(bar(2, 99, 100, 96, open=100), bar(3, 100)) == []


def bracket_fills(*bars: Event) -> list[float]:
    venue = {"slippage_bps": 0, "max_volume_pct": None, "latency_ms": 10_000, "stop_overrun_pct": 50}
    book = rule_book(rule_file("return Want(LONG, limit=99, stop=97, take_profit=103)"), venue=venue)
    log = MemoryLog()
    list(engine_of(book, log).run([Frame.of_events([bar(1, 100), *bars], (BTC,))]))
    return [float(fill.price) for fill in all_of(OrderFilled, map(decode, log.lines["journal"]))]


def test_a_delayed_entry_has_the_latest_terms_although_the_rule_now_returns_last() -> None:
    scene = scene_of("return Want(LONG, stop=bar.close - 10) if bar.close > 100 else last")
    scene.send(pause(0), bar(1, 101), bar(2, 102), bar(3, 100))
    assert orders_in(scene.send(resume(3), bar(4, 100)))["stop"].trigger_price == 92


def test_one_signal_makes_one_trade_and_the_next_signal_another() -> None:
    scene = scene_of("return Want(LONG, stop=95) if bar.close > 100 else last", reenter=False)
    orders = orders_in(scene.market([101]))
    scene.send(filled(orders["entry"], 101), filled(orders["stop"], 95))
    assert targets(scene.market([101, 101, 100], start=2)) == []
    assert targets(scene.market([101], start=5)) == ["long"]


def test_a_short_that_cannot_be_traded_does_not_block_the_next_signal() -> None:
    scene = scene_of(f"if not last:\n    {BY_PRICE}", instruments=[{"id": BTC, "shortable": False}])
    assert targets(scene.market([99, 99, 101])) == ["long"]


@pytest.mark.parametrize("closes", [[100.0001, 101], [100.0001, 100, 101]])
def test_a_signal_too_small_to_trade_does_not_delay_a_larger_one(closes: list[float]) -> None:
    assert "entry" in orders_in(scene_of("return (bar.close - 100) / 2").market(closes))


def test_instruments_keep_their_places_while_a_rule_that_reads_them_has_positions() -> None:
    code = rule_file("return LONG if bar.instrument == 0 else SHORT")
    held = {BTC: Outstanding(Decimal(1))}
    before, swapped, longer = (rule_book(code, ids) for ids in ([BTC, ETH], [ETH, BTC], [BTC, ETH, "SOL/USD@x"]))
    assert [path for path, _, _ in differences(before, swapped)] == ["order of instruments"]
    assert "could reverse open positions" in change_refusal(before, swapped, held, Decimal(0))
    assert change_refusal(before, swapped, {}, Decimal(0)) == change_refusal(before, longer, held, Decimal(0)) == ""


def test_the_time_limit_closes_a_position_without_waiting_for_a_bar() -> None:
    scene = scene_of("return Want(LONG, minutes=2.5)", reenter=False)
    fill_all(scene, scene.market([100]))
    assert targets(scene.send(bar(2, 100), clock(3.4))) == []
    assert targets(scene.send(clock(3.5), bar(4, 100))) == ["flat"]


@pytest.mark.parametrize(
    ("mode", "action", "expected"),
    [
        ("advisory", "HOLD", [[], ["long"], ["flat"], ["short"]]),
        ("advisory", "BUY", [[], ["long"], ["flat"], []]),
        ("consensus", "BUY", [[], ["long"], ["flat"], []]),
        ("consensus", "HOLD", [[], [], [], []]),
        ("override", "BUY", [["long"], [], [], []]),
    ],
)
def test_the_vote_confirms_vetoes_or_overrides_the_rule(mode: str, action: str, expected: list[list[str]]) -> None:
    scene = scene_of(BY_PRICE, models=3, strategy={"mode": mode})
    found = []
    scene.market([100])
    for event in (vote(1, action), bar(2, 101), bar(3, 100), bar(4, 99)):
        answers = scene.send(event)
        found.append(targets(answers))
        fill_all(scene, answers)
    assert found == expected


def test_a_failed_rule_opens_nothing_and_the_kill_switch_still_works() -> None:
    scene = LiveBook(rule_book(rule_file("return Want(LONG, stop=50) if 1 / (bar.close - 99) else FLAT")), at(0))
    entry = orders_in(scene.send(bar(1, 100)))["entry"]
    scene.send(filled(entry, 100, "10"))
    answers = scene.send(bar(2, 99), bar(3, 100))
    assert only(AlertRaised, answers).text.startswith("mine.py: line 8: ZeroDivisionError")
    assert (only(AlertRaised, answers).severity, only(BreakerTripped, answers).rule) == ("critical", "rule")
    assert (cancels(answers), targets(answers)) == ({entry.id}, [])
    answers = scene.send(canceled(entry), kill(4))
    assert [*orders_in(answers)] == ["exit"]
    scene.send(filled(orders_in(answers)["exit"], 100))
    assert targets(scene.send(resume(5), bar(6, 100))) == ["long"]


def test_a_rotation_waits_for_both_bars_and_exits_first() -> None:
    scene = scene_of("return bar.close == max(closes)", "closes=across(close)", instruments=[BTC, ETH])
    fill_all(scene, scene.moment(bar(1, 100), bar(1, 101, key=ETH)))
    assert scene.send(bar(2, 103, observed_at=at(2) + 1)) == []
    proposals = all_of(TradeProposed, scene.send(bar(2, 102, key=ETH, observed_at=at(2) + 2)))
    assert [(each.instrument, each.target) for each in proposals] == [(ETH, "flat"), (BTC, "long")]


def test_the_rule_sees_a_text_from_the_next_bar_on() -> None:
    scene = scene_of("return count == 1 and mood > 0", "mood=sentiment, count=texts")
    assert targets(scene.send(bar(1, 100), tweet(1, "Regulator approves fund, record gains"))) == []
    assert targets(scene.send(bar(2, 100))) == ["long"]


def test_an_edited_rule_keeps_its_indicators_and_wanted_positions_by_instrument() -> None:
    before = scene_of("return mean > 150", "mean=sma(2)", instruments=[BTC, ETH])
    before.send(bar(1, 100), bar(1, 200, key=ETH), bar(2, 100), bar(2, 200, key=ETH))
    before.change(rule_book(rule_file("return -last", "mean=sma(2)"), [ETH, BTC]))
    assert before.send(bar(3, 100)) == []
    assert only(PositionWanted, before.send(bar(3, 202, key=ETH))).reason == "mine.py wants short: mean 201"


def test_an_edit_does_not_buy_back_what_a_ladder_has_sold() -> None:
    body = "return last or [LONG, Want(0.5, limit=110)]"
    scene = scene_of(body)
    scene.send(filled(orders_in(fill_all(scene, scene.market([100])))["exit"], 110))
    assert not orders_in(scene.change(rule_book(rule_file(f"{body}  # edited"))) + scene.market([110, 110], start=2))
    assert scene.held() == 50


@pytest.mark.parametrize(
    ("file", "shown"),
    [("rsi.py", "rsi.py"), ("my rsi.py", '"my rsi.py"'), *((x, "FILE") for x in (".", "../a.py", "-a.py", "$(id).py"))],
)
def test_the_command_that_trusts_a_file_is_safe_to_paste(file: str, shown: str) -> None:
    assert f"`quorum strategy trust {shown}`" in str(UntrustedError(Code.of(file, "")))
