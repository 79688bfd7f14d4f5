"""A vote on the portfolio: what a minority cannot do, and what a desk with 100,000 trades at prices of 100."""

from math import fsum
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.consensus.weights import agreed_weights, feasible_weights
from quorum.connectors.voters import offline_voters
from quorum.replay.cassette.gateway import answered
from quorum.schemas.base import Event
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import ConsensusFailed, TradeProposed
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import no_verdict, rejected, verdict
from tests.support.agents.builders import BTC, ETH, clock, kill, news, pause, resume
from tests.support.agents.scene import Scene, all_of, cancels, only
from tests.support.agents.trading import fill_all
from tests.support.agents.voted_weights import book_of
from tests.support.agents.weights import orders, step

Weights = dict[str, float]
UNIVERSE = {"x": True, "y": True, "z": False}
ROUNDING = 1e-12
WEIGHT = st.sampled_from((0.0, 0.5, 1.0)) | st.floats(-1, 1)
HELD = st.fixed_dictionaries(dict.fromkeys(UNIVERSE, WEIGHT))
ANSWER = HELD.map(lambda weights: feasible_weights(weights, UNIVERSE))
HALVES = {BTC: 0.5, ETH: 0.5}


def gross(weights: Weights) -> float:
    return fsum(map(abs, weights.values()))


@given(HELD, st.lists(ANSWER, min_size=1, max_size=7), st.data())
def test_a_minority_causes_no_trade_that_nobody_else_wants(held: Weights, answers: list[Weights], data: Any) -> None:
    agree = data.draw(st.integers(len(answers) // 2 + 1, len(answers)))
    honest = [held, *answers[agree - 1 :]]
    result = agreed_weights(held, answers, agree)
    for key, weight in result.items():
        wanted = [each.get(key, 0.0) for each in honest]
        assert min(wanted) - ROUNDING <= weight <= max(wanted) + ROUNDING
    assert gross(result) <= max(map(gross, honest)) + ROUNDING
    assert agreed_weights(held, answers[::-1], agree) == result


@given(HELD, ANSWER, ANSWER)
def test_a_majority_gets_exactly_what_it_agrees_on(held: Weights, honest: Weights, wild: Weights) -> None:
    assert agreed_weights(held, [honest, wild, honest], 2) == dict.fromkeys(held, 0.0) | honest


def test_three_majorities_do_not_add_up_to_leverage() -> None:
    answers = [dict.fromkeys(pair, 0.5) for pair in ("xy", "yz", "zx")]
    assert agreed_weights(dict.fromkeys("xyz", 0.0), answers, 2) == pytest.approx(dict.fromkeys("xyz", 1 / 3))


def scene_of(**sections: Any) -> Scene:
    scene = Scene(book_of(**sections))
    scene.send(clock(0))
    return scene


def voted(scene: Scene, minute: int, *answers: Weights | None, btc: float = 100.0) -> list[Event]:
    """Answer the question of a minute. None is a failure, and the voters after the last answer stay silent."""
    events = step(scene, minute, btc)
    for request, weights in zip(all_of(VerdictRequested, events), answers, strict=False):
        scene.restart()
        events += scene.send(
            no_verdict(request) if weights is None else verdict(request, "HOLD", None, 0.5, weights=weights)
        )
    return events + scene.send(clock(minute + 0.5))


def test_the_median_is_traded_and_each_order_names_the_answers() -> None:
    events = voted(scene_of(), 1, {ETH: 1.0}, {BTC: 0.2, ETH: 0.1}, {BTC: 0.3, ETH: 0.15})
    assert orders(events) == ["buy 200 BTC", "buy 150 ETH"]
    assert all_of(TradeProposed, events)[0].reason == "the vote rebalances to 20 % of equity (a 0 %, b 20 %, c 30 %)"


def test_neither_failures_nor_a_lone_voice_sell_anything() -> None:
    scene = scene_of()
    bought = voted(scene, 1, HALVES, HALVES)
    assert orders(bought) == ["buy 500 BTC", "buy 500 ETH"]
    fill_all(scene, bought)
    failed = voted(scene, 2, {}, None)
    assert only(ConsensusFailed, failed).reason == "no_quorum"
    assert orders(failed + voted(scene, 3) + voted(scene, 4, {}, None, HALVES)) == []
    assert orders(voted(scene, 5, {}, None, {BTC: 0.5})) == ["sell 500 ETH"]


@pytest.mark.parametrize("weight", [0.0, 0.2, 0.8])
def test_a_split_vote_does_not_undo_a_working_order(weight: float) -> None:
    scene = scene_of()
    fill_all(scene, voted(scene, 1, {BTC: 0.5}, {BTC: 0.5}))
    working = voted(scene, 2, {BTC: weight}, {BTC: weight})
    assert not cancels(voted(scene, 3, {}, {BTC: 1.0}))
    step(scene, 4, 101)
    fill_all(scene, working)
    step(scene, 5, 102)
    assert orders(scene.emitted) == ["buy 500 BTC", *orders(working)]


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_split_vote_lets_a_rotation_finish_unless_the_book_is_halted(*, is_paused: bool) -> None:
    scene = scene_of()
    fill_all(scene, voted(scene, 1, {BTC: 1.0}, {BTC: 1.0}))
    selling = voted(scene, 2, {ETH: 0.6}, {ETH: 0.6})
    scene.send(*[pause(2.7)] * is_paused)
    voted(scene, 3, {}, {ETH: 1.0})
    fill_all(scene, selling)
    scene.send(resume(3.7))
    step(scene, 4)
    assert orders(scene.emitted) == ["buy 1000 BTC", "sell 1000 BTC", "buy 600 ETH"][: 3 - is_paused]


def test_a_split_vote_keeps_an_increase_that_waits_for_the_last_one() -> None:
    scene = scene_of()
    buying = voted(scene, 1, {BTC: 0.2}, {BTC: 0.2})
    voted(scene, 2, {BTC: 0.6}, {BTC: 0.6})
    voted(scene, 3, {}, {BTC: 1.0})
    fill_all(scene, buying)
    step(scene, 4)
    assert orders(scene.emitted) == ["buy 200 BTC", "buy 400 BTC"]


def test_split_votes_do_not_renew_a_refused_increase() -> None:
    scene = scene_of()
    scene.send(*map(rejected, all_of(OrderRequested, voted(scene, 1, {BTC: 0.5}, {BTC: 0.5}))))
    assert not [each for minute in range(2, 20) for each in orders(voted(scene, minute, {}, {BTC: 1.0}))]


def test_a_position_that_cannot_be_cut_to_its_limit_sells_no_other() -> None:
    scene = scene_of(risk={"max_position_pct": 25})
    quarters = {BTC: 0.25, ETH: 0.25}
    fill_all(scene, voted(scene, 1, quarters, quarters))
    for minute in range(2, 6):
        scene.send(*map(rejected, all_of(OrderRequested, voted(scene, minute, {}, HALVES, btc=150))))
    assert set(orders(scene.emitted)[2:]) == {"sell 63 BTC"}


@pytest.mark.parametrize(("failures", "bought"), [(0, 2), (3, 0)])
def test_an_old_vote_buys_nothing_back_after_the_kill_switch(failures: int, bought: int) -> None:
    scene = scene_of()
    fill_all(scene, voted(scene, 1, HALVES, HALVES, HALVES))
    for minute in range(2, 2 + failures):
        voted(scene, minute)
    fill_all(scene, scene.send(kill(1.6 + failures)))
    assert len(orders(scene.send(resume(1.7 + failures)) + step(scene, 2 + failures))) == bought


def test_a_voter_without_news_on_an_instrument_does_not_sell_it() -> None:
    scene = scene_of(models={name: {"kind": "vader"} for name in "abc"})
    fill_all(scene, voted(scene, 1, HALVES, HALVES, HALVES))
    voter = offline_voters(scene.desk.book)["a"]
    requests = all_of(VerdictRequested, scene.send(news(2, "A terrible, awful week for miners")))
    assert orders(scene.send(*(answered(x, voter.answer(x, 1), 0) for x in requests))) == ["sell 500 BTC"]


def test_risk_and_the_book_have_the_last_word() -> None:
    wild = {BTC: 1.0, ETH: -1.0, "OTHER/USD@x": 1.0}
    assert orders(voted(scene_of(risk={"max_position_pct": 10}), 1, wild, wild, wild)) == ["buy 100 BTC"]
    assert orders(voted(scene_of(consensus={"min_confidence": 0.6}), 1, wild, wild, wild)) == []


@pytest.mark.parametrize(("failures", "bought"), [(1, 2), (3, 0)])
def test_an_old_vote_buys_nothing_after_a_pause(failures: int, bought: int) -> None:
    scene = scene_of()
    scene.send(pause(0.5))
    voted(scene, 1, HALVES, HALVES, HALVES)
    for minute in range(2, 2 + failures):
        voted(scene, minute)
    scene.send(resume(1.7 + failures))
    step(scene, 2 + failures)
    assert len(orders(scene.emitted)) == bought


def test_a_vote_on_weights_needs_a_majority() -> None:
    with pytest.raises(BookError, match=r"consensus\.agree"):
        book_of(consensus={"agree": 1})


@pytest.mark.parametrize("consensus", [{"fallback": "a"}, {"weights": "accuracy"}])
def test_no_setting_lets_a_minority_decide(consensus: dict[str, object]) -> None:
    book = book_of(consensus=consensus)

    assert book.consensus == book_of(consensus={}).consensus
    assert f"consensus.{next(iter(consensus))}" in book.origins.unused


@pytest.mark.parametrize(("second", "traded"), [({}, []), ({BTC: 0.5}, ["buy 500 BTC"])])
def test_only_a_majority_takes_back_a_weight_that_waits_for_the_close(second: Weights, traded: list[str]) -> None:
    scene = scene_of(execution={"at": "close"})
    assert orders(voted(scene, 1_422, {BTC: 0.5}, {BTC: 0.5}) + voted(scene, 1_423, {}, second, second)) == []
    assert orders(scene.send(clock(1_424.5))) == traded
