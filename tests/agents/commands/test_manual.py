"""Manual trades: what is refused, what waits for a person, and how the strategy stands aside."""

from decimal import Decimal

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from quorum.agents.running import locked_symbols
from quorum.schemas.base import Event
from quorum.schemas.events.control import BookResumed, TradeWithdrawn
from quorum.schemas.events.decisions import ConfirmationRequested, TradeApproved, TradeProposed, TradeRejected
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.streams.ops.command_outcome import CommandOutcome
from quorum.streams.workers.desk.book_runner import BookRunner
from tests.support.agents.answers import canceled, expired, filled
from tests.support.agents.builders import (
    BTC,
    ETH,
    at,
    backlog,
    bar,
    clock,
    confirm,
    decline,
    kill,
    make_input,
    pause,
    rules,
)
from tests.support.agents.manual import request, unlock
from tests.support.agents.scene import Scene, all_of, cancels, kinds, only
from tests.support.agents.trading import RISING, fill_all, orders_in, risk_scene, scene_of, targets, working
from tests.support.strategies.rules import rule_book, rule_file

TURN = [99.0, 97.0, 95.0]


def withdrawal(minutes: float, request: str) -> TradeWithdrawn:
    return make_input(TradeWithdrawn, minutes, "book", operator="ann", request=request)


def long_by_strategy() -> Scene:
    scene = scene_of("advisory", models=0, risk={"manual_trades": True})
    fill_all(scene, scene.market(RISING))
    assert scene.held() > 0
    return scene


def short_by_hand() -> Scene:
    scene = long_by_strategy()
    fill_all(scene, scene.send(request(4, "short")))
    assert scene.held() < 0
    return scene


def waiting(scene: Scene, target: str) -> ConfirmationRequested:
    answers = scene.send(request(4, target, needs_confirmation=True))
    assert kinds(answers) == ["TradeProposed", "ConfirmationRequested"]
    assert only(TradeProposed, answers).needs_confirmation
    return only(ConfirmationRequested, answers)


def refusal(scene: Scene, command: Event) -> str:
    [alert] = scene.send(command)
    assert isinstance(alert, AlertRaised)
    assert alert.refuses == command.id
    return alert.facts.get("reason", alert.code)


@pytest.mark.parametrize(
    ("command", "why"),
    [
        (request(4, "short", instrument=ETH), "unknown_instrument"),
        (replace(request(4, "flat"), occurred_at=at(2)), "out_of_date"),
        (request(4, "flat", max_quantity=Decimal(1)), "flat_with_prices"),
        (request(4, "flat", seen_position=Decimal(-(10**6))), "position_changed"),
        (request(4, "flat", seen_position=Decimal("0.001")), "position_changed"),
        (request(4, "long"), "cannot_add"),
        (request(4, "short", stop_price=None), "stop_needed"),
        (request(4, "short", limit_price=1e12), "price_too_far"),
        (withdrawal(4, "unknown"), "withdrawal_refused"),
        (unlock(4), "not_locked"),
        (unlock(4, ETH), "unknown_instrument"),
        (replace(unlock(4), occurred_at=at(2)), "out_of_date"),
    ],
)
def test_a_command_that_makes_no_sense_is_refused(command: Event, why: str) -> None:
    assert why == refusal(long_by_strategy(), command)


@pytest.mark.parametrize("times", [1, 2])
def test_the_position_that_the_operator_saw_is_closed_even_if_it_has_shrunk(times: int) -> None:
    scene = long_by_strategy()
    fill_all(scene, scene.send(request(4, "flat", seen_position=scene.held() * times)))
    assert scene.held() == 0


def test_a_book_that_is_not_ready_refuses() -> None:
    assert refusal(risk_scene(), request(1, "long")) == "manual_trades_off"
    assert (
        refusal(risk_scene(100.0, {"id": BTC, "closing": True}, manual_trades=True), request(1, "long"))
        == "instrument_closing"
    )
    scene = scene_of("consensus", risk={"manual_trades": True}, strategy={"stop_atr": 2.0})
    assert refusal(scene, request(0, "long")) == "no_price"
    scene.market([100.0])
    assert refusal(scene, request(1, "long")) == "atr_needs_bars"


@pytest.mark.parametrize("target", ["long", "flat"])
def test_a_book_that_routes_its_orders_takes_no_manual_trades(target: str) -> None:
    scene = Scene(rule_book(rule_file("return FLAT"), [BTC, "BTC/USDT@y"], execution={"route": True}))
    scene.market([100.0])
    assert refusal(scene, request(1, target)) == "manual_trade_routed"


@pytest.mark.parametrize(("most", "quantity"), [(None, "50"), (Decimal(10**9), "50"), (Decimal("1.2349"), "1.234")])
def test_an_entry_is_cut_to_the_limits_and_to_its_maximum(most: Decimal | None, quantity: str) -> None:
    scene = risk_scene(manual_trades=True, max_position_pct=5.0)
    orders = orders_in(scene.send(request(1, "long", max_quantity=most)))
    assert orders["entry"].quantity == orders["stop"].quantity == Decimal(quantity)


@pytest.mark.parametrize(("stop", "is_used"), [(None, False), (60.0, False), (102.5, True)])
def test_a_request_can_only_tighten_the_books_stop(stop: float | None, is_used: bool) -> None:
    scene = scene_of("consensus", risk={"manual_trades": True}, strategy={"stop_atr": 2.0})
    scene.market(RISING)
    approval = only(TradeApproved, scene.send(request(4, "long", stop_price=stop)))
    assert (bool(approval.stop_price), bool(approval.stop_distance)) == (is_used, not is_used)


def test_a_denied_reversal_closes_nothing_but_a_paused_book_can_go_flat() -> None:
    scene = long_by_strategy()
    scene.send(pause(4))
    assert kinds(scene.send(request(4, "short"))) == ["TradeProposed", "TradeRejected"]
    assert list(orders_in(scene.send(request(4, "flat")))) == ["exit"]


@pytest.mark.parametrize(("target", "roles"), [("flat", ["exit"]), ("short", ["exit", "stop", "entry"])])
def test_even_the_exit_waits_for_a_person(target: str, roles: list[str]) -> None:
    scene = long_by_strategy()
    asked = waiting(scene, target)
    assert (asked.side, asked.target, asked.closes) == ("sell", target, scene.held())
    assert list(orders_in(scene.send(confirm(5, asked.id)))) == roles


@pytest.mark.parametrize("target", ["flat", "short"])
def test_the_strategy_goes_on_while_a_request_waits(target: str) -> None:
    scene = long_by_strategy()
    undisturbed = long_by_strategy()
    asked = waiting(scene, target)
    own, others = (all_of(OrderRequested, each.market(TURN, 5)) for each in (scene, undisturbed))
    assert [(x.role, x.quantity) for x in own] == [(x.role, x.quantity) for x in others] != []
    assert only(TradeRejected, scene.send(confirm(8, asked.id))).reason == "the position has changed since"


def test_a_declined_request_leaves_no_trace_in_a_book_with_its_own_rule() -> None:
    scene = Scene(rule_book(rule_file("return LONG"), risk={"manual_trades": True}))
    fill_all(scene, scene.market(RISING))
    before = msgpack.decode(scene.snapshot())[BTC] | {"timer_at": 0}
    assert kinds(scene.send(decline(4, waiting(scene, "flat").id))) == ["TradeRejected"]
    assert msgpack.decode(scene.snapshot())[BTC] | {"timer_at": 0} == before


@pytest.mark.parametrize(
    ("target", "event", "minutes", "reason"),
    [
        ("short", pause(5), 6, "paused"),
        ("short", kill(5), 6, "kill switch"),
        ("short", bar(5, 121.0), 6, "the price has passed the stop"),
        ("short", backlog(5, 60), 6, "breaker"),
        ("flat", bar(5, 104.0), 10, "not confirmed in time"),
    ],
)
def test_a_confirmation_checks_everything_again(target: str, event: Event, minutes: float, reason: str) -> None:
    scene = long_by_strategy()
    answers = scene.send(event, confirm(minutes, waiting(scene, target).id))
    assert only(TradeRejected, answers).reason == reason
    assert not any(approval.request for approval in all_of(TradeApproved, answers))


@pytest.mark.parametrize("way", ["flat", "confirmed flat", "kill"])
def test_an_operator_can_close_a_position_during_a_backlog(way: str) -> None:
    scene = long_by_strategy()
    if way == "confirmed flat":
        command: Event = confirm(6, waiting(scene, "flat").id)
    else:
        command = kill(6) if way == "kill" else request(6, "flat")
    scene.send(backlog(5, 60))
    assert only(OrderRequested, scene.send(command)).role == "exit"


def test_a_confirmed_entry_is_cut_to_new_limits() -> None:
    scene = risk_scene(manual_trades=True)
    asked = waiting(scene, "long")
    assert only(TradeApproved, scene.send(rules(4, max_position_pct=1.0), confirm(5, asked.id))).quantity == 10


def test_a_waiting_request_can_be_withdrawn_but_not_swapped() -> None:
    scene = long_by_strategy()
    asked = waiting(scene, "flat")
    second = scene.send(request(4, "short", needs_confirmation=True))
    assert only(TradeRejected, second).reason == "another request awaits confirmation"
    assert only(TradeRejected, scene.send(withdrawal(5, asked.request))).reason == "withdrawn"
    assert refusal(scene, confirm(5, asked.id)) == "confirmation_refused"


def test_an_answer_or_a_withdrawal_with_another_id_leaves_a_request_waiting() -> None:
    scene = long_by_strategy()
    asked = waiting(scene, "flat")
    assert refusal(scene, withdrawal(4.1, "another")) == "withdrawal_refused"
    assert refusal(scene, confirm(4.2, "another")) == "confirmation_refused"
    assert scene.send(decline(4.3, "another")) == []
    assert list(orders_in(scene.send(confirm(5, asked.id)))) == ["exit"]


def test_a_decline_after_the_confirmation_does_not_undo_it() -> None:
    scene = long_by_strategy()
    asked = waiting(scene, "flat")
    confirmed = scene.send(confirm(5, asked.id))
    assert scene.send(decline(5, asked.id)) == []
    fill_all(scene, confirmed)
    assert scene.held() == 0


def test_a_flat_is_rejected_if_the_position_has_closed_before_its_confirmation() -> None:
    scene = risk_scene(manual_trades=True)
    orders = orders_in(scene.send(request(1, "long")))
    scene.send(filled(orders["entry"], 100))
    asked = waiting(scene, "flat")
    scene.send(filled(orders["stop"], 90, minutes=4.5))
    answers = scene.send(confirm(5, asked.id))
    assert kinds(answers) == ["TradeRejected"]
    assert only(TradeRejected, answers).reason == "the position has changed since"


def test_a_flat_is_rejected_if_it_would_close_more_than_the_person_was_shown() -> None:
    code = rule_file("return Want(0.5) if bar.close == 100 else Want(1)")
    scene = Scene(rule_book(code, risk={"order_pct": 10, "manual_trades": True}))
    fill_all(scene, scene.market([100.0] * 3))
    asked = waiting(scene, "flat")
    fill_all(scene, scene.market([101.0], 4))
    assert scene.held() > (asked.closes or 0) > 0
    answers = scene.send(confirm(5, asked.id))
    assert kinds(answers) == ["TradeRejected"]
    assert only(TradeRejected, answers).reason == "the position has changed since"


def test_a_request_that_is_withdrawn_before_its_order_is_sent_is_rejected_and_never_retried() -> None:
    scene = risk_scene(manual_trades=True)
    command = request(1, "long")
    answers = scene.moment(command, withdrawal(1, command.id))
    rejected = only(TradeRejected, answers)
    assert (rejected.request, rejected.reason) == (command.id, "withdrawn")
    assert not all_of(OrderRequested, answers + scene.market([100.0] * 3, 2))


@pytest.mark.parametrize(
    ("older", "newer", "roles"), [("flat", "short", ["exit", "stop", "entry"]), ("short", "flat", ["exit"])]
)
def test_of_two_requests_at_once_the_newer_trades_and_the_older_is_told_so(
    older: str, newer: str, roles: list[str]
) -> None:
    scene = long_by_strategy()
    first = request(4, older)
    second = request(4, newer)
    answers = scene.moment(first, second)
    rejected = only(TradeRejected, answers)
    assert (rejected.request, rejected.reason) == (first.id, "a newer proposal takes its place")
    assert {each.request for each in all_of(TradeApproved, answers)} == {second.id}
    assert list(orders_in(answers)) == roles


def test_a_withdrawal_cancels_the_rest_of_the_entry_and_keeps_the_stop() -> None:
    scene = risk_scene(manual_trades=True)
    command = request(1, "long", limit_price=99.0)
    entry = orders_in(scene.send(command))["entry"]
    assert cancels(scene.send(filled(entry, 99, "1"), withdrawal(2, command.id), canceled(entry, 2))) == {entry.id}
    assert refusal(scene, withdrawal(3, command.id)) == "withdrawal_refused"
    assert working(scene, "stop") == {"stop": "sell"}


def test_the_strategy_leaves_a_manual_position_alone_but_the_kill_switch_does_not() -> None:
    scene = short_by_hand()
    assert targets(scene.market([104.0, *TURN, *RISING], 5)) == []
    assert list(orders_in(scene.send(kill(13)))) == ["exit"]


@pytest.mark.parametrize("is_manual", [False, True])
def test_after_a_manual_exit_the_strategy_waits_for_a_new_signal(is_manual: bool) -> None:
    scene = short_by_hand() if is_manual else long_by_strategy()
    fill_all(scene, scene.send(request(4, "flat")))
    assert targets(scene.market([104.0, 105.0], 5)) == []
    assert targets(scene.market(TURN, 7)) == ["short"]


@pytest.mark.parametrize(("is_allowed", "proposed"), [(True, []), (False, ["flat", "long"])])
def test_new_settings_keep_a_manual_position_unless_they_forbid_it(is_allowed: bool, proposed: list[str]) -> None:
    scene = short_by_hand()
    book = scene.desk.book
    [btc] = book.instruments
    risk = replace(book.risk, manual_trades=is_allowed)
    answers = scene.change(replace(book, instruments=(replace(btc, id=ETH), btc), risk=risk))
    assert targets(answers + scene.send(bar(5, 104.0))) == proposed


def test_the_operator_reads_what_risk_decided() -> None:
    scene = risk_scene(manual_trades=True, max_position_pct=5.0)
    for command, expected in (
        (request(1, "flat"), "refused: risk does not allow the trade: the position is already flat"),
        (request(1, "short", needs_confirmation=True), "nothing is traded until a person confirms"),
        (request(1, "long"), "buy 50 to open, cut by max_position_pct (request "),  # also rejects the waiting one
    ):
        own = [each for each in scene.send(command) if getattr(each, "request", "") == command.id]
        assert expected in CommandOutcome(seq=1, processed_seq=1).with_decisions(command, own).sentence(command, 0)


@pytest.mark.parametrize("wants", ["LONG", "[Want(LONG, trigger=110), Want(SHORT, trigger=90)]"])
def test_a_rule_that_returns_last_enters_again_with_its_next_signal(wants: str) -> None:
    code = rule_file(f"return last or ({wants} if bar.close == 100 else FLAT)")
    scene = Scene(rule_book(code, risk={"manual_trades": True}))
    orders = all_of(OrderRequested, scene.market([100.0]) + scene.send(request(1, "flat")))
    assert targets(scene.send(*map(canceled, orders)) + scene.market([100.0, 100.0, 101.0], 2)) == []
    assert targets(scene.market([100.0], 5))[0] == "long"


def test_an_add_that_is_declined_before_the_first_fill_is_the_last() -> None:
    code = rule_file("return last or [Want(0.25), Want(0.5, limit=99), Want(1, limit=98)]")
    scene = Scene(rule_book(code, risk={"order_pct": 10, "confirm_above_notional": 3000}))
    opening = scene.market([100.0])
    scene.send(decline(1, only(ConfirmationRequested, opening).id))
    fill_all(scene, opening)
    scene.send(clock(1.5), bar(2, 100.0), bar(3, 100.0))
    assert len(all_of(ConfirmationRequested, scene.emitted)) == 1


@pytest.mark.parametrize("side", ["buy", "sell"])
def test_closing_either_side_of_a_breakout_does_not_arm_it_again(side: str) -> None:
    code = rule_file("return last or [Want(LONG, trigger=101), Want(SHORT, trigger=99)]")
    scene = Scene(rule_book(code, risk={"manual_trades": True}))
    lost, won = sorted(all_of(OrderRequested, scene.market([100.0])), key=lambda each: each.side == side)
    scene.send(filled(won, 100), clock(1.5), canceled(lost, minutes=1.5))
    fill_all(scene, scene.send(request(1.6, "flat")))
    assert targets(scene.market([100.0] * 3, 2)) == []


def test_a_desks_progress_names_what_its_strategy_leaves_alone() -> None:
    scene = short_by_hand()
    host = BookRunner("book")
    host.running.desk = scene.desk
    assert ((before := host.progress_report()).manual, before.locked) == ((BTC,), ())
    fill_all(scene, scene.send(request(4.2, "flat")))
    assert ((after := host.progress_report()).manual, after.locked) == ((), (BTC,))


def test_an_unlocked_strategy_enters_with_the_next_bar() -> None:
    scene = short_by_hand()
    assert refusal(scene, unlock(4.1)) == "manual_trade_open"
    fill_all(scene, scene.send(request(4.2, "flat")))
    assert (targets(scene.market([110.0], 5)), [*locked_symbols(scene.desk)]) == ([], [BTC])
    assert kinds(scene.send(unlock(6))) == ["AlertRaised"]
    assert ([*locked_symbols(scene.desk)], targets(scene.market([111.0], 7))) == ([], ["long"])


@pytest.mark.parametrize("wants", ["LONG", "last or [Want(LONG, trigger=110), Want(SHORT, trigger=90)]"])
@pytest.mark.parametrize("needs_confirmation", [False, True])
def test_a_flat_during_a_pause_holds_until_it_is_unlocked(*, wants: str, needs_confirmation: bool) -> None:
    scene = Scene(rule_book(rule_file(f"return {wants}"), risk={"manual_trades": True}))
    orders = all_of(OrderRequested, scene.market([100.0]))
    scene.send(pause(1), *(canceled(each, minutes=1) for each in orders))
    scene.send(request(1.2, "flat", needs_confirmation=needs_confirmation))
    later = scene.send(make_input(BookResumed, 1.5, "book", operator="ann")) + scene.market([100.0] * 3, 2)
    assert bool(all_of(OrderRequested, later)) == needs_confirmation, "only a person may change what the book does"
    if not needs_confirmation:
        assert targets(scene.send(unlock(5), request(5, "flat")) + scene.market([100.0], 5)) == []
        assert [*locked_symbols(scene.desk)] == [BTC]
        assert len(all_of(OrderRequested, scene.send(unlock(6)) + scene.market([100.0], 6))) == len(orders)


@pytest.mark.parametrize("trigger", ["90", "bar.close - 10"])
def test_a_declined_stop_entry_is_not_asked_again_until_it_is_unlocked(trigger: str) -> None:
    code = rule_file(f"return Want(SHORT, trigger={trigger}) if last else LONG")
    scene = Scene(rule_book(code, risk={"confirm_above_notional": 1}))
    fill_all(scene, scene.send(confirm(1, only(ConfirmationRequested, scene.market([100.0])).id)))
    later = scene.send(decline(2, only(ConfirmationRequested, scene.send(bar(2, 100.0))).id))
    assert targets(later + scene.send(bar(3, 101.0), bar(4, 102.0), bar(5, 103.0))) == []
    assert targets(scene.send(unlock(5), bar(6, 103.0))) == ["short"]


@pytest.mark.parametrize(("quiet_bars", "enters"), [(0, False), (1, True)])
def test_a_flat_just_after_a_stop_keeps_the_rule_from_entering_again(*, quiet_bars: int, enters: bool) -> None:
    code = rule_file("return last or (Want(LONG, stop=90) if bar.close == 100 else FLAT)")
    scene = Scene(rule_book(code, risk={"manual_trades": True}))
    orders = orders_in(scene.market([100.0]))
    scene.send(filled(orders["entry"], 100), filled(orders["stop"], 90, minutes=1.5))
    scene.market([95.0] * quiet_bars, 2)
    assert bool(targets(scene.send(request(2.5, "flat")) + scene.market([100.0], 3))) == enters


def test_a_reversal_that_the_rule_asks_for_during_a_manual_exit_is_no_new_signal() -> None:
    code = rule_file("return Want(SHORT, trigger=90) if last else LONG")
    scene = Scene(rule_book(code, risk={"manual_trades": True}))
    fill_all(scene, scene.market([100.0]))
    order = only(OrderRequested, scene.send(request(1.5, "flat"), bar(2, 100.0)))
    assert targets(scene.send(filled(order, 100, minutes=2.1)) + scene.market([100.0] * 2, 3)) == []


def test_the_operator_learns_that_the_entry_of_a_reversal_has_expired() -> None:
    scene = long_by_strategy()
    [entry] = [each for each in all_of(OrderRequested, scene.send(request(4, "short"))) if each.role == "entry"]
    assert only(AlertRaised, scene.send(expired(entry))).severity == "warning"


def test_a_request_that_needed_no_confirmation_does_not_grow_into_one() -> None:
    scene = risk_scene(manual_trades=True, confirm_above_notional=1_000.0)
    answers = scene.moment(request(2, "long", max_quantity=Decimal(10)), bar(2, 125.0))
    assert orders_in(answers)["entry"].quantity == 8
    assert not all_of(ConfirmationRequested, answers)


def test_without_manual_trades_an_operator_may_close_but_a_program_may_not_ask_to() -> None:
    assert refusal(risk_scene(), request(1, "flat", needs_confirmation=True)) == "manual_trades_off"
    assert targets(risk_scene().send(request(1, "flat"))) == ["flat"]
