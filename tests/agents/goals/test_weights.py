"""What a desk does with the weights of a portfolio, one event at a time. The book has 100,000, and prices are 100."""

from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.running import locked_symbols
from quorum.schemas.base import Event
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError, QuorumError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import ConfirmationRequested, TradeRejected
from quorum.schemas.events.execution import NO_ROOM, OrderRequested, PositionAdjusted
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.weights import PortfolioScaled, WeightsWanted
from quorum.strategies.host.errors import described
from tests.support.agents.answers import canceled, expired, filled, vote
from tests.support.agents.builders import (
    BTC,
    ETH,
    at,
    bar,
    clock,
    confirm,
    decline,
    kill,
    make_input,
    pause,
    resume,
    rules,
)
from tests.support.agents.manual import request, unlock
from tests.support.agents.scene import Scene, all_of, cancels, only
from tests.support.agents.trading import fill_all, refuse_all
from tests.support.agents.weights import orders, step
from tests.support.strategies.portfolios import portfolio_file
from tests.support.strategies.rules import rule_book
from tests.support.streams.accounts import with_account

FIXED = 'return {"BTC": 0.6, "ETH": 0.4}'
MONTHLY = 'every="month"'
BOUGHT = ["buy 600 BTC", "buy 400 ETH"]
SWITCH = 'return {"ETH": 1} if day.held else {"BTC": 1}'


def scene_of(body: str | Code = FIXED, inputs: str = "", terms: str = MONTHLY, **sections: Any) -> Scene:
    code = portfolio_file(body, inputs, terms) if isinstance(body, str) else body
    sections = {"instruments": (ETH, BTC), **sections, "risk": {"max_position_pct": 100, **sections.get("risk", {})}}
    scene = Scene(rule_book(code, **sections))
    scene.send(clock(0))
    return scene


def settle(scene: Scene, answers: list[Event], price: float = 100.0) -> None:
    """Fill the requested orders, and those that follow from the fills."""
    while answers:
        answers = fill_all(scene, answers, price)


def test_prices_alone_cause_no_trade() -> None:
    scene = scene_of()
    first = step(scene, 1)
    assert orders(first) == BOUGHT
    fill_all(scene, first)
    assert step(scene, 2, 50) + step(scene, 3, 90) == []


def test_the_tolerance_spares_a_resize_but_no_entry_or_exit() -> None:
    body = 'return {"BTC": 0.5, "ETH": 0.01 * (prices["BTC"] == 100)}'
    scene = scene_of(body, "prices=across(close)", 'every="bar", tolerance_pct=2')
    fill_all(scene, step(scene, 1))
    fill_all(scene, step(scene, 2, 104))
    step(scene, 3, 125)
    assert orders(scene.emitted) == ["buy 500 BTC", "buy 10 ETH", "sell 10 ETH", "sell 50 BTC"]


def test_it_waits_for_a_late_bar_but_not_for_ever() -> None:
    scene = scene_of('return {"ETH": prices["ETH"] / 1000}', "prices=across(close)", 'every="bar"')
    assert scene.send(bar(1, 100.0, observed_at=at(1.01)), clock(1.02)) == []
    assert only(WeightsWanted, scene.send(bar(1, 90.0, key=ETH, observed_at=at(1.03)))).weights == {ETH: 0.09}
    assert scene.send(bar(2, 100.0, observed_at=at(2.01)), clock(2.05)) == []
    assert only(WeightsWanted, scene.send(clock(2.08))).weights == {ETH: 0.09}


def test_windows_stay_aligned_when_a_bar_is_missing() -> None:
    body = "return {each: recent[each][0] / 1000 for each in recent}"
    scene = scene_of(body, "recent=across(window(2))", 'every="bar"')
    step(scene, 1, 101, 91)
    step(scene, 2, 102, 92)
    assert only(WeightsWanted, scene.send(bar(3, 103), clock(3), clock(3.05))).weights == {BTC: 0.102, ETH: 0.092}


@pytest.mark.parametrize(
    ("risk", "limit"),
    [
        ({"max_net_exposure_pct": 50}, "max_net_exposure_pct"),
        ({"groups": {"alts": {"instruments": [ETH], "max_exposure_pct": 20}}}, "groups.alts"),
        ({"min_cash_pct": 50}, "min_cash_pct"),
    ],
)
def test_a_limit_scales_all_weights_alike(risk: dict[str, Any], limit: str) -> None:
    answers = step(scene_of(risk=risk, venue={"taker_bps": 0}), 1)
    assert (all_of(PortfolioScaled, answers)[0].limit, orders(answers)) == (limit, ["buy 300 BTC", "buy 200 ETH"])


@pytest.mark.parametrize("limit", [{"max_position_pct": 30}, {"max_exposure_pct": 50}])
def test_an_operators_limit_scales_the_next_weights(limit: dict[str, float]) -> None:
    scene = scene_of(terms='every="bar"')
    fill_all(scene, step(scene, 1))
    scene.send(rules(1.5, **limit))
    assert orders(step(scene, 2)) == ["sell 300 BTC", "sell 200 ETH"]


def test_a_hedged_portfolio_is_built_in_steps_within_the_net_limit() -> None:
    scene = scene_of('return {"BTC": 0.5, "ETH": -0.5}', risk={"max_net_exposure_pct": 25})
    settle(scene, step(scene, 1))
    assert orders(scene.emitted) == ["buy 250 BTC", "sell 250 ETH"] * 2


def test_what_exceeds_the_largest_order_follows_its_fill() -> None:
    scene = scene_of(risk={"max_order_notional": 40_000})
    settle(scene, step(scene, 1))
    assert orders(scene.emitted) == ["buy 400 BTC", "buy 400 ETH", "buy 200 BTC"]


def switching() -> tuple[Scene, OrderRequested]:
    """Return a book at minute 11 that has asked to sell all its BTC for ETH."""
    scene = scene_of(SWITCH, terms='every="10 bars"')
    for minute in range(1, 11):
        fill_all(scene, step(scene, minute))
    return scene, only(OrderRequested, step(scene, 11))


def test_a_purchase_follows_the_fill_of_its_sale_at_once() -> None:
    scene, sale = switching()
    assert orders(scene.send(filled(sale, 99, minutes=11.1), clock(11.1))) == ["buy 990 ETH"]


def test_a_slow_sale_holds_up_its_purchase_for_three_bars() -> None:
    scene, sale = switching()
    scene.send(filled(sale, 100, "250"))
    assert orders(step(scene, 12) + step(scene, 13)) == []
    part = step(scene, 14)
    assert orders(part) == ["buy 250 ETH"]
    fill_all(scene, part)
    assert orders(scene.send(filled(sale, 100, "750", 14.5, number=1), clock(14.5))) == ["buy 750 ETH"]


def test_a_sale_that_the_venue_refuses_is_tried_again_and_still_pays() -> None:
    scene, sale = switching()
    refuse_all(scene, [sale])
    assert orders(fill_all(scene, step(scene, 12))) == ["buy 1000 ETH"]


def test_new_weights_with_every_bar_do_not_starve_the_purchases() -> None:
    scene = scene_of('return {"BTC": (x := day.held.get("BTC", 1.25) - 0.25), "ETH": 1 - x}', terms='every="bar"')
    for minute in range(1, 4):  # as in a replay, each fill comes with the next bar
        scene.record(*(filled(order, 100, minutes=minute) for order in all_of(OrderRequested, scene.emitted)[-1:]))
        step(scene, minute)
    assert orders(scene.emitted) == ["buy 1000 BTC", "sell 250 BTC", "sell 250 BTC", "buy 250 ETH"]


def test_an_entry_that_is_no_longer_wanted_is_canceled() -> None:
    scene = scene_of('return {"BTC": prices["BTC"] == 100}', "prices=across(close)", 'every="bar"')
    entry = only(OrderRequested, step(scene, 1))
    assert orders(step(scene, 2)) == []
    assert cancels(step(scene, 3, 99)) == {entry.id}


@pytest.mark.parametrize(("bought", "then"), [(20, ["buy 30 BTC"]), (80, ["sell 30 BTC"])])
def test_a_lower_weight_cancels_an_entry_but_a_higher_price_does_not(bought: int, then: list[str]) -> None:
    scene = scene_of('return {"BTC": 0.9 if prices["ETH"] == 100 else 0.05}', "prices=across(close)", 'every="bar"')
    entry = only(OrderRequested, step(scene, 1))
    scene.send(filled(entry, 100, str(bought)))
    assert not cancels(step(scene, 2, 101))
    answers = step(scene, 3, eth=99)
    assert cancels(answers) == {entry.id}
    assert orders(answers + scene.send(canceled(entry), clock(3.1))) == then


@pytest.mark.parametrize("mode", ["advisory", "consensus"])
def test_a_vote_for_the_other_side_cancels_an_entry_until_it_turns_again(mode: str) -> None:
    scene = scene_of('return {"BTC": 0.6}', models=3, strategy={"mode": mode})
    scene.send(vote(0.5, "BUY"))
    entry = only(OrderRequested, step(scene, 1))
    assert cancels(scene.send(vote(1.5, "SELL"))) == {entry.id}
    assert orders(scene.send(canceled(entry)) + step(scene, 2)) == []
    assert orders(scene.send(vote(2.5, "BUY")) + step(scene, 3)) == BOUGHT[:1]


def test_the_rest_of_an_expired_entry_is_ordered_again() -> None:
    scene = scene_of('return {"BTC": 0.6}')
    entry = only(OrderRequested, step(scene, 1))
    assert orders(scene.send(filled(entry, 100, "100"), expired(entry))) == ["buy 500 BTC"]


def test_a_vote_confirms_an_increase_but_neither_sizes_nor_closes_it() -> None:
    scene = scene_of(models=3)
    assert orders(step(scene, 1)) == []
    answers = scene.send(vote(1.1, "BUY", confidence=0.3, stop_price=90.0), vote(1.1, "HOLD", ETH), clock(1.1))
    assert orders(answers) == BOUGHT[:1]
    fill_all(scene, answers)
    assert orders(scene.send(vote(1.5, "SELL")) + step(scene, 2)) == []


def test_a_veto_lasts_as_long_as_its_vote() -> None:
    scene = scene_of(models=3, strategy={"mode": "advisory", "bias_ttl_min": 2})
    scene.send(vote(0.5, "SELL"))
    assert [orders(step(scene, minute)) for minute in (1, 2, 3)] == [BOUGHT[1:], [], BOUGHT[:1]]


def test_a_person_confirms_or_declines_each_large_increase_once() -> None:
    scene = scene_of(risk={"confirm_above_notional": 1_000})
    btc, eth = all_of(ConfirmationRequested, step(scene, 1) + step(scene, 2))
    assert orders(scene.send(confirm(2.1, btc.id), decline(2.1, eth.id))) == BOUGHT[:1]
    assert step(scene, 3) == []


def test_new_weights_void_a_question_about_the_old_ones() -> None:
    body = 'return {"BTC": prices["BTC"] == 100}'
    risk = {"confirm_above_notional": 1_000}
    scene = scene_of(body, "prices=across(close)", 'every="bar"', risk=risk)
    asked = only(ConfirmationRequested, step(scene, 1))
    assert orders(step(scene, 2, 99) + scene.send(confirm(2.1, asked.id))) == []


def test_a_lowered_limit_keeps_the_proportions_of_what_is_left_to_buy() -> None:
    scene = scene_of()
    entries = all_of(OrderRequested, step(scene, 1))
    entries = all_of(OrderRequested, scene.send(rules(1, max_position_pct=30), *map(canceled, entries)))
    assert orders(entries) == ["buy 300 BTC", "buy 200 ETH"]
    assert orders(scene.send(rules(2, max_position_pct=100), *map(canceled, entries))) == BOUGHT


def test_a_flat_between_two_attempts_to_enter_holds_until_it_is_unlocked() -> None:
    scene = scene_of('return {"BTC": 0.5}', risk={"manual_trades": True})
    refuse_all(scene, step(scene, 1))
    scene.send(request(1.01, "flat"))
    assert orders(step(scene, 2) + step(scene, 3)) == []
    assert len([*locked_symbols(scene.desk)]) == 1
    assert orders(scene.send(unlock(3.5), clock(3.5)) + step(scene, 4)) == ["buy 500 BTC"]


def test_a_flat_while_a_kill_closes_the_position_outlasts_the_resume() -> None:
    scene = scene_of('return {"BTC": 0.5}', risk={"manual_trades": True})
    scene.send(filled(only(OrderRequested, step(scene, 1)), 100))
    order = only(OrderRequested, scene.send(kill(1.2), request(1.3, "flat")))
    scene.send(filled(order, 100, minutes=1.4), resume(1.5))
    assert orders(step(scene, 2) + step(scene, 3)) == []


def test_an_entry_that_was_ended_by_hand_waits_for_new_weights() -> None:
    scene = scene_of('return {"BTC": 0.5}', risk={"manual_trades": True})
    scene.send(*map(canceled, all_of(OrderRequested, step(scene, 1) + scene.send(request(1, "flat")))))
    assert orders(step(scene, 2) + step(scene, 3)) == []


def test_a_pause_only_postpones_the_increases() -> None:
    scene = scene_of()
    entries = all_of(OrderRequested, step(scene, 1))
    answers = scene.send(pause(1), *map(canceled, entries))
    assert len(all_of(TradeRejected, answers + step(scene, 2) + step(scene, 3))) == 2
    assert orders(scene.send(resume(3.5)) + step(scene, 4)) == BOUGHT


def test_the_weights_are_restored_after_the_kill_switch() -> None:
    scene = scene_of()
    fill_all(scene, step(scene, 1))
    step(scene, 2)
    fill_all(scene, scene.send(kill(2.5)))
    assert (orders(step(scene, 3)), scene.desk.active_instruments) == ([], {})
    assert orders(scene.send(resume(3.5)) + step(scene, 4)) == BOUGHT


def test_a_split_causes_no_trade_and_a_delisting_ends_a_membership() -> None:
    scene = scene_of("return normalized(prices)", "prices=across(close)", 'every="bar"')
    fill_all(scene, step(scene, 1))
    scene.send(make_input(CorporateActionTaken, 1.5, BTC, action="split", per_share=2.0))
    assert orders(step(scene, 2, 50)) == []
    scene.send(make_input(CorporateActionTaken, 2.5, ETH, action="delisting", per_share=100.0))
    assert orders(scene.send(bar(3, 50), clock(3))) == ["buy 1000 BTC"]


@pytest.mark.parametrize(("size", "traded"), [(0.5, []), (0.2, ["sell 300 BTC"])])
def test_new_settings_rebalance_only_if_they_concern_the_weights(size: float, traded: list[str]) -> None:
    scene = scene_of('return {"BTC": size}', "size=0.1", strategy={"with": {"size": 0.5}})
    fill_all(scene, step(scene, 1))
    after = scene_of('return {"BTC": size}', "size=0.1", strategy={"with": {"size": size}}, mark_every_min=30)
    scene.change(after.desk.book)
    answers = step(scene, 2)
    assert (orders(answers), bool(answers)) == (traded, bool(traded))


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        ('{"ETH": 0.1, "BTC": math.nan}', "the weight of BTC is nan"),
        ('{"BTC": "half"}', "the weight of BTC is a str"),
        ('{"SPY": 0.1}', "'SPY' does not name one instrument of the book"),
        ('{"BTC": 0.1, "BTC/USDT": 0.1}', "an instrument has two weights"),
        ('{"BTC": 60}', "the weight of BTC is 6000 % of equity, but risk.max_position_pct is 100"),
        ('{"BTC": -0.6, "ETH": 0.6}', "the weights add up to 120 % of equity, but risk.max_exposure_pct is 100"),
        ('{"ETH": -0.1}', "the weight of ETH is -0.1, but the instrument is not shortable"),
        ("[0.5]", "the portfolio returned 1 weights for 2 instruments"),
        ("[0.1 for each in day.symbols]", "the portfolio returned a list; return weights by symbol"),
        ("0.5", "the portfolio returned a float"),
        ('day.held["BTC"]', "KeyError: 'BTC'"),
    ],
)
def test_invalid_weights_say_what_is_wrong_and_cause_no_order(answer: str, error: str) -> None:
    scene = scene_of(
        f"if day.year:\n    return {answer}\nreturn {{}}", instruments=({"id": ETH, "shortable": False}, BTC)
    )
    with pytest.raises((QuorumError, KeyError)) as raised:
        step(scene, 1)
    assert error in described(raised.value)
    assert orders(scene.emitted) == []


def test_a_failed_portfolio_keeps_its_indicators_and_is_called_with_the_next_bar() -> None:
    scene = scene_of('return {"BTC": 1 / gain}', 'gain=(close - sma(2)).of("BTC")')
    step(scene, 1, 92)
    with pytest.raises(ZeroDivisionError):
        step(scene, 2, 92)
    assert orders(step(scene, 3)) == ["buy 250 BTC"]


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({"inputs": "gain=roc(5)"}, "`gain` must choose its instruments once"),
        ({"terms": 'every="fortnight"'}, 'line 5: write every="bar"'),
        (
            {"body": Code.of("p.py", "from quorum import portfolio as p\n@p\ndef f(day): pass")},
            "must begin with `@port",
        ),
    ],
)
def test_what_cannot_work_is_refused_at_the_start(arguments: dict[str, Any], error: str) -> None:
    with pytest.raises(BookError, match=error):
        scene_of(**arguments)


def test_it_sees_its_last_weights_whatever_prices_and_risk_have_made_of_them() -> None:
    body = 'return None if prices["BTC"] == 90 else {"BTC": day.last.get("BTC", 0) + 0.25}'
    scene = scene_of(body, "prices=across(close)", 'every="bar"', risk={"max_net_exposure_pct": 10})
    for minute, price in enumerate((100, 90, 80, 70), 1):
        fill_all(scene, step(scene, minute, price))
    assert [each.weights[BTC] for each in all_of(WeightsWanted, scene.emitted)] == [0.25, 0.5, 0.75]


REVERSAL = 'return {"BTC": -1} if day.held else {"BTC": 1}'


def test_a_reversal_enters_beside_its_exit_in_the_room_of_its_old_side() -> None:
    scene = scene_of(REVERSAL, terms='every="bar"')
    fill_all(scene, step(scene, 1))
    turn = all_of(OrderRequested, step(scene, 2))
    assert (orders(turn), [each.reduce_only for each in turn]) == (["sell 1000 BTC"] * 2, [True, False])


def test_reversals_beyond_the_limit_wait_and_get_their_whole_weights() -> None:
    scene = scene_of('return {"BTC": (x := -0.5 if day.held else 0.5), "ETH": -x}', terms='every="bar"')
    fill_all(scene, step(scene, 1))
    exits = all_of(OrderRequested, step(scene, 2, 125, 125))
    answers = scene.moment(*(filled(each, 125, minutes=2.1) for each in exits), clock(2.1))
    assert orders([*exits, *answers]) == ["sell 500 BTC", "buy 500 ETH", "sell 400 BTC", "buy 400 ETH"]


@pytest.mark.parametrize(
    ("shares", "slices"), [(4.0, ["buy 800 BTC", "buy 400 BTC"]), (0.5, ["buy 100 BTC", "buy 50 BTC"])]
)
def test_a_rebalance_in_slices_goes_on_after_a_split(shares: float, slices: list[str]) -> None:
    scene = scene_of('return {"BTC": 0.5}', risk={"max_order_notional": 20_000})
    scene.record(filled(only(OrderRequested, step(scene, 1)), 100))
    settle(
        scene, scene.send(make_input(CorporateActionTaken, 1.5, BTC, action="split", per_share=shares)), 100 / shares
    )
    assert orders(scene.emitted) == ["buy 200 BTC", *slices]


def test_a_reverse_split_does_not_reopen_a_complete_increase() -> None:
    scene = scene_of('return {"BTC": 0.5}')
    fill_all(scene, step(scene, 1))
    scene.send(make_input(CorporateActionTaken, 1.5, BTC, action="split", per_share=0.125))
    assert orders(step(scene, 2, 400, 200)) == []


def test_a_reduction_is_in_whole_lots_although_a_fee_has_taken_part_of_one() -> None:
    scene = scene_of(
        'return {"BTC": 0.2 if day.held else 0.5}', terms='every="bar"', instruments=[{"id": BTC, "lot_size": 1}, ETH]
    )
    first = step(scene, 1)
    fill_all(scene, first)
    fee = {"quantity": Decimal("-0.5"), "price": Decimal(0), "order": only(OrderRequested, first).id}
    scene.send(make_input(PositionAdjusted, 1.5, BTC, reason="fee", **fee))
    assert orders(step(scene, 2)) == ["sell 300 BTC"]


@pytest.mark.parametrize(("reason", "again"), [(NO_ROOM, []), ("expired", ["buy 1 BTC"])])
def test_a_remainder_without_room_at_the_venue_is_not_ordered_again(reason: str, again: list[str]) -> None:
    scene = scene_of('return {"BTC": 0.5}')
    order = only(OrderRequested, step(scene, 1))
    scene.send(replace(filled(order, 100), quantity=Decimal(499), leaves_quantity=Decimal(1)))
    assert orders(scene.send(replace(canceled(order), reason=reason)) + step(scene, 2)) == again


@pytest.mark.parametrize("is_real", [False, True])
def test_an_entry_that_a_real_venue_has_hardly_filled_raises_an_alert(*, is_real: bool) -> None:
    book = scene_of().desk.book
    scene = Scene(with_account(book) if is_real else book)
    scene.send(clock(0))
    first, second = all_of(OrderRequested, step(scene, 1))
    scene.send(replace(filled(second, 100), quantity=Decimal(40), leaves_quantity=Decimal(360)))
    assert [len(all_of(AlertRaised, scene.send(end))) for end in (expired(first), canceled(second))] == [is_real] * 2


def test_a_rotation_goes_on_at_once_after_an_exit_whose_dust_was_written_off() -> None:
    scene = scene_of(SWITCH, terms='every="bar"')
    fill_all(scene, step(scene, 1))
    sale = only(OrderRequested, step(scene, 2))
    dust = Decimal("0.001")
    scene.record(replace(filled(sale, 100), quantity=sale.quantity - dust, leaves_quantity=dust))
    scene.record(make_input(PositionAdjusted, 2, BTC, reason="dust", quantity=-dust, price=Decimal(0), order=sale.id))
    assert only(OrderRequested, scene.send(canceled(sale), clock(2.1))).key == ETH


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("minutes", "oldest"), [((4, 5, 6), 0.104), ((5, 6), 0.103)])
def test_missed_bars_that_come_instrument_by_instrument_are_read_period_by_period(
    minutes: tuple[int, ...], oldest: float, restarts: bool
) -> None:
    scene = scene_of("return {x: recent[x][0] / 1000 for x in recent}", "recent=across(window(3))", 'every="bar"')
    for minute in (1, 2, 3):
        step(scene, minute, 100 + minute, 90 + minute)
    scene.send(*(bar(minute, 100.0 + minute, observed_at=at(6.5)) for minute in minutes))
    if restarts:
        scene.restart()
    scene.send(*(bar(minute, 90.0 + minute, key=ETH, observed_at=at(6.51)) for minute in (4, 5, 6)), clock(6.52))
    assert all_of(WeightsWanted, scene.emitted)[-1].weights == {BTC: oldest, ETH: 0.094}


def test_a_weight_that_has_waited_since_an_earlier_rebalance_also_gets_the_room_of_the_newer_sale() -> None:
    body = "return dict.fromkeys({1: 'AB', 2: 'AC', 3: 'CD'}[prices['E']], 0.5)"
    names = [BTC.replace("BTC", each) for each in "ABCDE"]
    scene = scene_of(body, "prices=across(close)", 'every="bar"', instruments=names, risk={"max_exposure_pct": 100})

    def rebalance(minute: int) -> list[Event]:
        bars = (bar(minute, float(minute) if name == names[-1] else 100.0, key=name) for name in names)
        return scene.moment(*bars, clock(minute))

    settle(scene, rebalance(1))
    for sale in rebalance(2), rebalance(3):
        settle(scene, sale)
    assert [scene.desk.instruments[name].position.quantity for name in names] == [0, 0, 500, 500, 0]
