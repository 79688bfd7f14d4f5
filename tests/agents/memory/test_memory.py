"""The memory of similar trades: what it keeps, what it recalls, and which entries it holds back."""

from collections.abc import Sequence
from decimal import Decimal
from typing import Any

import numpy as np
import pytest
from msgspec.structs import replace

from quorum.agents.memory.history import nearest
from quorum.agents.memory.recall import history_of, similar_trades, situation_now
from quorum.agents.settings import with_new_settings
from quorum.agents.state.memory import DIMENSIONS
from quorum.schemas.book.lessons import RagSettings
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.decisions import ConfirmationRequested, QuestionScreened, TradeApproved, TradeRejected
from quorum.schemas.events.execution import FundingPaid
from quorum.schemas.events.trades import TradeClosed, TradesRecalled
from quorum.schemas.events.verdicts import QuestionAsked
from tests.support.agents.answers import filled, vote, wants
from tests.support.agents.builders import BTC, ETH, bar, clock, confirm, make_book, make_input, news, target_book
from tests.support.agents.scene import Scene, all_of, only
from tests.support.agents.trading import fill_all, orders_in, set_position, targets

DAY = 1440
WIN = 101.0
LOSS = 99.0
EVEN = 100.0


def after(exits: Sequence[float], risk: dict[str, Any] | None = None, models: int = 0, **rag: Any) -> Scene:
    """Return a book that has bought 10 at 100 and sold them at each of `exits`, always in the same situation."""
    risk = {"order_quantity": "10", "max_price_age_s": 10**8, **(risk or {})}
    strategy = {"mode": "consensus" if models else "advisory"}
    scene = Scene(target_book(models=models, strategy=strategy, rag=rag, risk=risk))
    scene.send(clock(0), bar(1, 100.0), *[vote(1, "BUY")] * bool(models))
    for number, price in enumerate(exits):
        round_trip(scene, 2 + number / 100, price)
    return scene


def round_trip(scene: Scene, minutes: float, price: float) -> None:
    assert set_position(scene, "long", minutes)
    assert not set_position(scene, "flat", minutes, price)


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restored"])
@pytest.mark.parametrize(
    ("exits", "rag", "minutes", "rate", "passes"),
    [
        pytest.param([], {}, 3, None, True, id="no trades"),
        pytest.param([LOSS] * 2, {}, 3, None, True, id="one trade too few"),
        pytest.param([LOSS] * 3, {}, 3, 0.0, False, id="just enough trades"),
        pytest.param([EVEN] * 3, {}, 3, 0.0, False, id="breaking even is no win"),
        pytest.param([WIN, WIN, LOSS, LOSS], {"min_weighted_win_rate": 0.4999}, 3, 0.5, True, id="just above"),
        pytest.param([WIN, WIN, LOSS, LOSS], {}, 3, 0.5, True, id="at the limit"),
        pytest.param([WIN, WIN, LOSS, LOSS], {"min_weighted_win_rate": 0.5001}, 3, 0.5, False, id="just below"),
        pytest.param([LOSS] * 3, {"min_weighted_win_rate": 0}, 3, 0.0, True, id="only recording"),
        pytest.param([LOSS] * 3, {}, DAY, 0.0, False, id="at the turn of the day"),
        pytest.param([LOSS] * 3, {"max_age_days": 2}, 2 * DAY + 1.99, 0.0, False, id="almost too old"),
        pytest.param([LOSS] * 3, {"max_age_days": 2}, 2 * DAY + 2.009, None, True, id="a refusal ends with age"),
        pytest.param([WIN] * 4 + [LOSS] * 2, {"max_similar_trades": 3}, 3, 0.3333, False, id="ties go to the newer"),
        pytest.param([WIN] * 9 + [LOSS] * 2, {"max_trades": 3}, 3, 0.3333, False, id="the oldest are dropped"),
    ],
)
def test_the_gate(
    exits: list[float], rag: dict[str, Any], minutes: float, rate: float | None, passes: bool, restarts: bool
) -> None:
    scene = after(exits, **rag)
    if restarts:
        scene.desk.restore(scene.snapshot())
    answers = scene.send(clock(minutes), wants(minutes, "long"))
    recalled = only(TradesRecalled, answers)
    assert recalled.win_rate == rate
    assert [each.number for each in recalled.neighbours] == [*range(len(exits), 0, -1)][: len(recalled.neighbours)]
    assert bool(all_of(TradeApproved, answers)) == passes
    if not passes:
        no = only(TradeRejected, answers)
        assert (no.reason, no.limit, no.value) == ("similar trades lost", "rag.min_weighted_win_rate", str(rate))
        assert (float(no.limit_value), no.proposal) == (rag.get("min_weighted_win_rate", 0.5), recalled.cause)


@pytest.mark.parametrize(
    ("wins", "rag", "is_held"),
    [
        (0, {"first_trades": 0}, True),
        (1, {"first_trades": 2}, False),
        (2, {"first_trades": 2}, True),
        (3, {"first_trades": 3}, False),
        (2, {"first_trades": 2, "max_age_days": 0.005}, False),
        (2, {"first_trades": 2, "min_weighted_win_rate": 0}, False),
    ],
)
def test_too_few_similar_trades_hold_an_entry_and_its_question(wins: int, rag: dict[str, Any], is_held: bool) -> None:
    answers = after([WIN] * wins, models=3, **rag).send(clock(15), wants(15, "long"))
    assert [each.reason for each in all_of(TradeRejected, answers)] == ["too few similar trades"] * is_held
    assert (len(all_of(QuestionScreened, answers)), len(all_of(QuestionAsked, answers))) == (is_held, not is_held)


def test_the_models_are_still_asked_about_an_open_position() -> None:
    scene = after([], models=3, first_trades=1)
    assert set_position(scene, "long", 2)
    fill_all(scene, scene.moment(vote(3, "SELL"), wants(3, "short")))
    assert scene.held() < 0
    assert all_of(QuestionAsked, scene.send(clock(15)))


def test_a_trade_has_half_the_weight_at_the_half_life() -> None:
    scene = after([LOSS, LOSS], half_life_days=10)
    round_trip(scene, 10 * DAY + 1.9, WIN)
    assert only(TradesRecalled, scene.send(wants(10 * DAY + 2, "long"))).win_rate == 0.5


def test_losses_in_another_situation_do_not_count() -> None:
    scene = after([LOSS] * 3)
    scene.market([101.0, 103.0, 106.0], 3)
    assert not only(TradesRecalled, scene.send(wants(6, "long"))).neighbours


def test_a_refused_reversal_still_closes_and_is_not_proposed_at_every_bar() -> None:
    scene = after([LOSS] * 3)
    assert set_position(scene, "short", 3) == -10, "losing longs say nothing about a short"
    answers = scene.send(wants(4, "long"))
    assert only(TradeApproved, answers).reduce_only
    assert only(TradeRejected, answers).reason == "similar trades lost"
    assert not targets(fill_all(scene, answers) + scene.market([100.0] * 5, 5))
    assert targets(scene.send(wants(10, "long"))) == ["long"]


def test_a_manual_trade_is_not_held_back() -> None:
    scene = after([LOSS] * 3, {"manual_trades": True})
    assert all_of(
        TradeApproved,
        scene.send(
            make_input(TradeRequested, 3, "book", operator="ann", instrument=BTC, target="long", stop_price=90.0)
        ),
    )


def test_an_add_belongs_to_the_trade_that_it_enlarges() -> None:
    scene = after([])
    assert set_position(scene, 0.5, 2) == 5
    assert set_position(scene, "long", 3) == 10
    set_position(scene, "flat", 4, WIN)
    trade = only(TradeClosed, scene.emitted)
    assert (float(trade.pnl), trade.return_pct, trade.proposal) == (10, 1.0, only(TradesRecalled, scene.emitted).cause)


def test_a_trade_counts_once_its_last_part_has_filled_with_fees_and_funding() -> None:
    scene = after([])
    entry = orders_in(scene.send(wants(2, "long")))["entry"]
    for part in ("4", "6"):
        scene.desk.restore(scene.snapshot())
        scene.send(replace(filled(entry, 100.0, part), id=f"in-{part}", fee=Decimal(1)))
    scene.send(make_input(FundingPaid, 3, BTC, amount=Decimal(13)))
    leave = orders_in(scene.send(wants(4, "flat")))["exit"]
    scene.send(replace(filled(leave, WIN, "9"), id="out-9"))
    assert not history_of(scene.desk)
    trade = only(TradeClosed, scene.send(filled(leave, WIN, "1")))
    assert (float(trade.pnl), trade.return_pct) == (-5, -0.5)
    assert [each.situation for each in history_of(scene.desk)] == [trade.situation]


def test_a_confirmed_trade_keeps_the_situation_of_its_proposal() -> None:
    scene = after([], {"confirm_above_notional": 1})
    asked = only(ConfirmationRequested, scene.send(wants(DAY - 1, "long")))
    fill_all(scene, scene.send(confirm(DAY + 1, asked.id)))
    set_position(scene, "flat", DAY + 2)
    situation = only(TradeClosed, scene.emitted).situation
    assert (situation.weekday, situation.hour) == (0, 23)


def test_the_memory_survives_a_change_of_the_book() -> None:
    desk = after([WIN, WIN, WIN, LOSS]).desk
    book = replace(make_book([ETH, BTC]), rag=RagSettings(max_trades=3))
    before, now = (similar_trades(each, each.instruments[BTC], 1) for each in (desk, with_new_settings(desk, book)))
    assert (len(before), now) == (4, before[:3])


def test_news_of_the_same_meaning_make_situations_closer() -> None:
    def vector(title: str) -> Any:
        scene = after([], models=3)
        scene.send(news(2, title))
        return np.frombuffer(situation_now(scene.desk, scene.desk.instrument_list[0], 1).vector, np.int8).astype(int)

    rates = vector("The central bank will discuss interest rates")
    same = vector("Fed meeting on monetary policy is due")
    other = vector("Developers publish a wallet app for phones")
    assert ((rates - same) ** 2).sum() < ((rates - other) ** 2).sum()


@pytest.mark.parametrize(("values", "within"), [((0, 1), 7), ((0, 1), 24), ((-127, 127), 10**7)])
def test_the_scan_equals_a_full_sort(values: tuple[int, int], within: int) -> None:
    vectors = np.random.default_rng(0).choice(np.array(values, np.int8), (4_000, DIMENSIONS))
    squared = ((vectors.astype(int) - vectors[0]) ** 2).sum(axis=1).tolist()
    ranked = sorted(([i, d] for i, d in enumerate(squared) if d <= within), key=lambda row: (row[1], -row[0]))
    assert (
        nearest(vectors.T.copy(), 0, len(vectors), np.frombuffer(vectors[0].tobytes(), np.int8), 20, within).tolist()
        == ranked[:20]
    )


def test_a_filter_that_could_judge_no_entry_is_refused() -> None:
    with pytest.raises(BookError, match="min_similar_trades"):
        make_book(models=0, rag={"min_similar_trades": 11}, strategy={"rule": "ema_cross"})


def test_similar_trades_for_no_model_are_named_as_unused() -> None:
    book = make_book(models=0, rag={"show_to_models": True}, strategy={"rule": "ema_cross"})
    assert "rag.show_to_models" in book.origins.unused
