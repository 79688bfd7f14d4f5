"""Which position the strategy wants in each of its three modes, and that it proposes each change once."""

from decimal import Decimal
from itertools import product
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.goals.votes import current_vote
from quorum.ledger.position import sign
from quorum.schemas.events.decisions import PositionWanted, TradeApproved, TradeProposed
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import filled, no_verdict, rejected, verdict, vote, wants
from tests.support.agents.builders import BTC, ETH, at, bar, clock, kill, make_book, resume
from tests.support.agents.scene import Scene, all_of, cancels, kinds, only
from tests.support.agents.trading import FALLING, RISING, fill_all, orders_in, rejection_of, scene_of, targets

# The rule, in full


def expected_side(mode: str, rule: int | None, action: str, strong: bool, held: int, hold_exits: bool) -> int:
    """Return the position by the documented rule, without the logic of the code."""
    bias = {"BUY": 1, "SELL": -1}.get(action)
    kept = held if rule in (None, held) else 0
    if mode == "advisory":
        return kept if rule is None or bias == -rule else rule
    if bias is None:
        return 0 if action == "HOLD" and hold_exits else kept
    if rule in (None, bias) or (mode == "override" and strong):
        return bias
    return 0 if held == -bias else kept


@pytest.mark.parametrize("mode", ["consensus", "override", "advisory"])
@pytest.mark.parametrize("rule", [None, -1, 0, 1])
@pytest.mark.parametrize("hold_exits", [True, False])
def test_the_position_follows_the_documented_rule(mode: str, rule: int | None, hold_exits: bool) -> None:
    strategy = {"mode": mode, "rule": "none" if rule is None else "external", "hold_exits": hold_exits}
    votes = [("", False), *product(("BUY", "SELL", "HOLD"), (False, True))]
    for shortable, killed in (True, False), (False, False), (True, True):
        book = make_book([{"id": BTC, "shortable": shortable}], strategy=strategy | {"bias_ttl_min": 1})
        for (action, strong), first in product(votes, range(-shortable, 2)):
            scene = Scene(book)
            fill_all(scene, scene.moment(bar(1, 100.0), wants(1, first), vote(1, ("HOLD", "BUY", "SELL")[first])))
            side = expected_side(mode, rule, action, strong, sign(scene.held()), hold_exits)
            scene.record(*[kill(3)] * killed, *[vote(3, action, confidence=1.0 if strong else 0.5)] * bool(action))
            fill_all(scene, scene.send(clock(3) if rule is None else wants(3, rule)))
            assert sign(scene.held()) == (0 if killed else max(side, -shortable)), (action, strong, first)


@pytest.mark.parametrize(
    ("closes", "points"), [(RISING, 1), (FALLING, -1), ([100.0] * 4, 0), (RISING[:3], 0), ([*RISING, 90.0], -1)]
)
def test_the_ema_rule_takes_the_side_of_the_fast_average(closes: list[float], points: int) -> None:
    wanted = all_of(PositionWanted, scene_of("advisory", models=0).market(closes))
    assert (wanted[-1].position if wanted else 0) == points
    assert scene_of("consensus", "none").market(closes) == []


# Mode consensus


def test_consensus_enters_once_rule_and_vote_agree_in_either_order() -> None:
    fast_first = scene_of("consensus")
    assert targets(fast_first.market(RISING)) == []
    assert targets(fast_first.send(vote(4, "BUY"))) == ["long"]
    slow_first = scene_of("consensus")
    assert targets(slow_first.send(vote(0.5, "BUY"))) == []
    assert targets(slow_first.market(RISING)) == ["long"]


def test_consensus_exits_when_the_vote_turns_and_reverses_when_the_rule_follows() -> None:
    scene = scene_of("consensus")
    scene.market(RISING)
    fill_all(scene, scene.send(vote(4, "BUY")), 103)
    answers = scene.send(vote(5, "SELL"))
    assert targets(answers) == ["flat"]
    fill_all(scene, answers, 103)
    assert targets(scene.market([103.0], 6)) == []
    assert targets(scene.market([90.0], 7)) == ["short"]


@pytest.mark.parametrize(("hold_exits", "expected"), [(True, ["flat"]), (False, [])])
def test_a_hold_vote_closes_the_position_only_with_hold_exits(hold_exits: bool, expected: list[str]) -> None:
    scene = scene_of("consensus", "none", strategy={"hold_exits": hold_exits})
    scene.market(RISING)
    fill_all(scene, scene.send(vote(4, "SELL")), 103)
    assert targets(scene.send(vote(5, "HOLD"))) == expected


def test_orders_nothing_before_the_first_price() -> None:
    scene = scene_of("consensus", "none")
    assert not orders_in(scene.send(vote(0.5, "BUY")))
    assert targets(scene.market([100.0])) == ["long"]


# Mode override


@pytest.mark.parametrize(("confidence", "expected"), [(0.8, ["long"]), (0.79, [])])
def test_override_follows_a_confident_vote_against_the_rule(confidence: float, expected: list[str]) -> None:
    scene = scene_of("override")
    scene.market(FALLING)
    assert targets(scene.send(vote(4, "BUY", confidence=confidence))) == expected


# Mode advisory


def test_advisory_follows_the_rule_and_reverses_with_it() -> None:
    scene = scene_of("advisory", models=0)
    answers = scene.market(RISING)
    assert targets(answers) == ["long"]
    fill_all(scene, answers, 103)
    answers = scene.market([90.0], 5)
    assert targets(answers) == ["flat", "short"]
    assert [approval.reduce_only for approval in all_of(TradeApproved, answers)] == [True, False]


def test_in_advisory_mode_a_vote_vetoes_entries_but_never_exits() -> None:
    scene = scene_of("advisory", strategy={"bias_ttl_min": 3})
    scene.send(vote(3.5, "SELL"))
    assert targets(scene.market(RISING)) == []
    answers = scene.send(clock(6.5))
    assert targets(answers) == ["long"], "the vote has lapsed"
    fill_all(scene, answers, 104)
    assert targets(scene.send(vote(8, "SELL"))) == []
    scene.send(vote(8.5, "BUY"))
    assert targets(scene.market([80.0], 9)) == ["flat"], "an exit whose reversal is vetoed"


@pytest.mark.parametrize(("action", "count"), [("SELL", 1), ("HOLD", 0), ("BUY", 0)])
def test_a_veto_cancels_an_entry_that_has_not_filled(action: str, count: int) -> None:
    scene = scene_of("advisory")
    assert targets(scene.market(RISING)) == ["long"]
    assert len(cancels(scene.send(vote(4.5, action)))) == count


# Working orders


def test_proposes_a_side_once_and_reverses_as_soon_as_its_entry_has_ended() -> None:
    scene = scene_of("advisory", models=0)
    entry = only(OrderRequested, scene.market(RISING))
    assert targets(scene.market([104.0, 105.0], 5)) == []
    answers = scene.market([80.0], 7)
    assert (targets(answers), cancels(answers)) == ([], {entry.id})
    answers = scene.send(filled(entry, 80))
    assert {role: order.side for role, order in orders_in(answers).items()} == {"exit": "sell", "entry": "sell"}
    assert targets(scene.market([79.0, 78.0], 8)) == []


@pytest.mark.parametrize(("action", "hold_exits"), [("SELL", False), ("HOLD", True)])
def test_a_vote_that_turns_against_a_working_entry_cancels_it_and_exits(action: str, hold_exits: bool) -> None:
    scene = scene_of("consensus", strategy={"hold_exits": hold_exits})
    scene.market(RISING)
    entry = only(OrderRequested, scene.send(vote(4, "BUY")))
    answers = scene.send(vote(4.1, action))
    assert cancels(answers) == {entry.id}
    answers = scene.send(filled(entry, 103))
    assert orders_in(answers)["exit"].quantity == entry.quantity, "whatever fills before the cancel is closed"


# Expiry of votes


def with_votes(scene: Scene) -> list[str]:
    return [each.name for each in scene.desk.instrument_list if current_vote(each.signal, scene.desk.now)]


def test_a_bias_expires_unless_a_vote_renews_it() -> None:
    scene = scene_of("consensus", strategy={"bias_ttl_min": 10})
    scene.send(vote(1, "BUY"), clock(9))
    assert scene.desk.instruments[BTC].signal.vote_ends_at == at(11)
    scene.send(vote(9, "BUY"))
    assert targets(scene.market(RISING, 11)) == ["long"]
    lapsed = scene_of("consensus", strategy={"bias_ttl_min": 10})
    lapsed.send(vote(1, "BUY"), clock(11))
    assert targets(lapsed.market(RISING, 12)) == []


def test_each_instrument_has_its_own_bias() -> None:
    book = make_book([BTC, ETH], strategy={"mode": "consensus", "bias_ttl_min": 10})
    scene = Scene(book)
    scene.send(clock(0), bar(1, 100.0), bar(1, 10.0, key=ETH))
    assert [p.key for p in all_of(TradeProposed, scene.send(vote(1, "BUY", ETH), vote(3, "SELL", BTC)))] == [ETH, BTC]
    scene.send(clock(11))
    assert with_votes(scene) == [BTC]


def test_a_bias_expires_on_time_while_a_question_on_another_instrument_is_open() -> None:
    scene = Scene(make_book([BTC, ETH], models=3, strategy={"mode": "consensus", "bias_ttl_min": 10}))
    scene.send(clock(0), vote(5.25, "BUY", ETH), bar(14, 100.0))
    first, second, _ = all_of(VerdictRequested, scene.send(clock(15)))
    scene.send(verdict(first, "SELL"))
    assert with_votes(scene) == [ETH]
    scene.send(clock(15.25))
    assert not with_votes(scene)
    scene.send(replace(verdict(second, "SELL"), observed_at=at(15.3)))
    assert with_votes(scene) == [BTC]


@pytest.mark.parametrize(("bias_ttl_min", "expected"), [(60, ["long"]), (15, [])])
def test_a_question_without_consensus_neither_drops_nor_renews_the_bias(bias_ttl_min: int, expected: list[str]) -> None:
    scene = scene_of("consensus", models=3, strategy={"bias_ttl_min": bias_ttl_min})
    scene.send(vote(1, "BUY"), bar(14, 100.0))
    requests = all_of(VerdictRequested, scene.send(clock(15)))
    answers = scene.send(verdict(requests[0], "SELL"), *map(no_verdict, requests[1:]))
    assert kinds(answers) == ["ConsensusFailed"]
    assert scene.desk.instruments[BTC].signal.vote_ends_at == at(1 + bias_ttl_min)
    assert targets(scene.send(clock(16)) + scene.market(RISING, 17)) == expected


# The proposal


def levels_of(approval: TradeApproved) -> tuple[float | None, ...]:
    levels = approval.stop_price, approval.stop_distance, approval.take_profit_price, approval.take_profit_distance
    return tuple(None if each is None else float(each) for each in levels)


@pytest.mark.parametrize(
    ("action", "given", "stop_price", "target_price"),
    [
        ("BUY", {}, None, None),
        ("SELL", {}, None, None),
        ("BUY", {"stop_price": 102.0}, 102.0, None),
        ("BUY", {"stop_price": 99.0}, None, None),  # farther away than the book's own stop
        ("BUY", {"stop_price": 1e-18}, None, None),
        ("BUY", {"target_price": 110.0}, None, 110.0),
        ("BUY", {"stop_price": 110.0, "target_price": 90.0}, None, None),
        ("BUY", {"stop_price": 103.0, "target_price": 103.0}, None, None),
        ("SELL", {"stop_price": 102.0, "target_price": 90.0}, None, 90.0),
    ],
)
def test_missing_or_unusable_vote_levels_fall_back_to_atr_distances(
    action: str, given: dict[str, Any], stop_price: float | None, target_price: float | None
) -> None:
    scene = scene_of("consensus", "none", strategy={"stop_atr": 2.0, "take_profit_atr": 3.0})
    scene.market(RISING)
    approval = only(TradeApproved, scene.send(vote(4, action, **given)))
    atr = scene.desk.instruments[BTC].market.atr
    assert atr > 0.0
    stop_distance = None if stop_price else 2.0 * atr
    take_profit_distance = None if target_price else 3.0 * atr
    assert levels_of(approval) == (stop_price, stop_distance, target_price, take_profit_distance)


def test_an_entry_past_its_stop_is_rejected_if_the_book_sets_no_other() -> None:
    scene = scene_of("consensus", "none")
    scene.market(RISING)
    answers = scene.send(vote(4, "BUY", stop_price=110.0, target_price=90.0))
    assert rejection_of(answers) == ("the price has passed the stop", "stop_price", "110", "103.0")


@pytest.mark.parametrize("mode", ["consensus", "override", "advisory"])
@pytest.mark.parametrize(("side", "action"), [(1, "BUY"), (-1, "SELL")])
def test_a_votes_passed_stop_does_not_end_the_rules_signal(mode: str, side: int, action: str) -> None:
    scene = Scene(make_book([{"id": BTC, "shortable": True}], strategy={"mode": mode, "rule": "external"}))
    scene.moment(bar(1, 100.0), vote(1, action, confidence=0.5, stop_price=100.0 - side))
    refused = scene.moment(bar(2, 100.0 - 2 * side), wants(2, side))
    assert rejection_of(refused)[1] == "stop_price"
    assert orders_in(scene.moment(bar(3, 100.0 - 3 * side))) == {}

    answers = scene.send(vote(3, action, confidence=0.5, stop_price=100.0 - 5 * side))
    assert only(TradeApproved, answers).stop_price == 100 - 5 * side
    fill_all(scene, answers)
    assert sign(scene.held()) == side


def test_a_flat_market_still_gives_a_nonzero_stop_distance() -> None:
    scene = scene_of("consensus", "none", strategy={"stop_atr": 2.0})
    scene.market([100.0] * 4)
    assert only(TradeApproved, scene.send(vote(4, "BUY"))).stop_distance == Decimal("0.01")


@pytest.mark.parametrize(
    ("mode", "models", "given", "conviction"),
    [
        ("consensus", 3, {"confidence": 0.6}, 0.6),
        ("consensus", 3, {"confidence": 0.6, "size_hint": 0.5}, 0.3),
        ("consensus", 3, {"confidence": 0.6, "size_hint": 0.0}, 0.0),
        ("advisory", 3, None, 0.5),
        ("advisory", 0, None, 1.0),
    ],
)
def test_conviction_is_the_votes_confidence_times_its_size_hint(
    mode: str, models: int, given: dict[str, Any] | None, conviction: float
) -> None:
    scene = scene_of(mode, models=models)
    answers = scene.market(RISING)
    if given is not None:
        answers = scene.send(vote(4, "BUY", **given))
    proposal = only(TradeProposed, answers)
    assert proposal.conviction == pytest.approx(conviction)
    assert (proposal.price, proposal.mode) == (103.0, mode)
    assert "ema_cross wants long" in proposal.reason
    assert bool(proposal.consensus) == (given is not None)


# The kill switch


def killed_scene(**sections: Any) -> Scene:
    scene = scene_of("consensus", "none", **sections)
    scene.market(RISING)
    return scene


def test_the_kill_switch_closes_positions_and_blocks_entries_until_resumed() -> None:
    scene = killed_scene(strategy={"stop_atr": 1.0})
    answers = scene.send(vote(4, "BUY"))
    fill_all(scene, answers, 103)
    stop = orders_in(answers)["stop"]
    answers = scene.send(kill(5))
    proposal = only(TradeProposed, answers)
    assert (proposal.target, proposal.reason) == ("flat", "the position must be closed: kill switch")
    assert cancels(answers) == set(), "the stop rests until the position is closed"
    assert cancels(fill_all(scene, answers, 103)) == {stop.id}
    assert not orders_in(scene.send(vote(6, "BUY", confidence=1.0)) + scene.market([110.0, 120.0], 7))
    assert targets(scene.send(resume(9))) == ["long"], "the vote holds"


def test_a_long_kill_switch_reason_is_cut_to_fit_the_alert() -> None:
    scene = killed_scene()
    fill_all(scene, scene.send(vote(4, "BUY")), 103)
    alert = only(AlertRaised, scene.send(kill(5, reason="because " * 250)))
    assert len(alert.text) == 2000


def test_a_fill_that_arrives_after_the_kill_switch_is_closed() -> None:
    scene = killed_scene()
    entry = only(OrderRequested, scene.send(vote(4, "BUY")))
    assert cancels(scene.send(kill(4.1))) == {entry.id}
    answers = scene.send(filled(entry, 103))
    assert targets(answers) == ["flat"], "at once, not with the next bar"
    fill_all(scene, answers, 102)
    assert scene.held() == 0
    assert targets(scene.market([101.0, 100.0], 6)) == []


def test_after_the_kill_switch_a_failed_exit_is_retried_on_every_bar() -> None:
    scene = killed_scene()
    fill_all(scene, scene.send(vote(4, "BUY")), 103)
    for minute in (5, 6, 7):
        answers = scene.send(kill(minute)) if minute == 5 else scene.market([100.0], minute)
        assert targets(answers) == ["flat"]
        while orders := orders_in(answers):
            answers = scene.send(rejected(orders["exit"]))
    fill_all(scene, scene.market([99.0], 8), 99)
    assert targets(scene.market([98.0], 9)) == []


def test_the_kill_switch_does_not_duplicate_a_working_exit() -> None:
    scene = killed_scene(strategy={"hold_exits": True})
    fill_all(scene, scene.send(vote(4, "BUY")), 103)
    close = only(OrderRequested, scene.send(vote(5, "HOLD")))
    assert kinds(scene.send(kill(5.1))) == ["AlertRaised"]
    scene.send(filled(close, 103))
    assert targets(scene.market([100.0], 6)) == []
