"""A running book starts, changes and retires by requests in its journal, even with open orders and votes."""

from decimal import Decimal
from typing import Any

import pytest
from msgspec import json
from msgspec.structs import replace

from quorum.agents.running import RunningBook, open_positions
from quorum.agents.state import recent_ids
from quorum.schemas.base import Event
from quorum.schemas.book.book import settings_of
from quorum.schemas.errors import StoppedError
from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import BookChangeRequested, BookRetirementRequested
from quorum.schemas.events.decisions import (
    BreakerReset,
    BreakerTripped,
    ConfirmationRequested,
    ConsensusFailed,
    ConsensusReached,
    TradeApproved,
    TradeProposed,
    TradeRejected,
)
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged, BookChangeRefused
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.events.verdicts import VerdictRequested
from tests.support.agents.answers import accepted, canceled, filled, no_verdict, verdict, vote, wants
from tests.support.agents.builders import (
    BTC,
    ETH,
    bar,
    clock,
    confirm,
    kill,
    make_book,
    make_input,
    minutes_of,
    news,
    pause,
    resume,
    rules,
)
from tests.support.agents.running import WIDE, Stage
from tests.support.agents.scene import all_of, kinds, only


def retire(minutes: float) -> Event:
    return make_input(BookRetirementRequested, minutes, "book", operator="ann")


# Start and retirement


def test_a_journal_that_does_not_start_with_settings_stops_the_book() -> None:
    with pytest.raises(StoppedError, match="does not begin with the book's settings"):
        RunningBook("book").process(replace(clock(0), book="book", seq=1))


def test_a_book_with_refused_initial_settings_waits_for_valid_ones() -> None:
    stage = Stage()
    stage.running = RunningBook("book")
    stage.seq = 0
    bad = make_input(BookChangeRequested, 0, "book", operator="ann", settings=settings_of(make_book(name="other")))
    assert only(BookChangeRefused, stage.send(bad)).reason
    assert stage.send(clock(1), bar(1, 100.0)) == []
    saved = stage.running.snapshot()
    stage.running = RunningBook("book")
    stage.running.restore(saved)
    assert kinds(stage.change(2)) == ["BookChanged"]


def test_only_a_flat_book_retires_and_then_accepts_nothing() -> None:
    stage = Stage()
    stage.set_position()
    assert "a position of 100" in only(BookChangeRefused, stage.send(retire(2))).reason
    stage.fill(stage.send(kill(2)))
    for order in all_of(OrderRequested, stage.send(clock(3))):
        stage.send(canceled(order))
    assert kinds(stage.send(retire(4))) == ["BookRetired"]
    for refused in (stage.change(5), stage.send(retire(5))):
        assert "has been retired" in only(BookChangeRefused, refused).reason
    assert stage.send(bar(6, 1.0), clock(6), resume(6)) == []


# Repeated fills


def test_a_fill_repeated_much_later_is_not_booked_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recent_ids, "REMEMBERED_INPUTS", 1)
    monkeypatch.setattr(recent_ids, "REMEMBERED_FILLS", 2)
    stage = Stage()
    fill = filled(all_of(OrderRequested, stage.send(wants(1, "long")))[0], 100.0)
    assert "PositionChanged" in kinds(stage.send(fill))
    stage.send(clock(2), clock(3))
    assert stage.send(fill) == []
    for n in range(2, 6):
        stage.send(
            replace(fill, id=f"by hand {n}", order="by hand", occurred_at=fill.occurred_at + n, quantity=Decimal(1))
        )
    cash = stage.desk.accounts.cash
    stage.send(resume(9))
    answers = stage.record(fill)
    assert kinds(answers) == ["AlertRaised", "BreakerTripped"]
    assert only(AlertRaised, answers).facts["reason"] == "not_booked"
    assert stage.desk.accounts.cash == cash


# Cash and equity


@pytest.mark.parametrize("cash", ["1000000", "20000"])
def test_deposits_and_withdrawals_count_as_neither_profit_nor_loss(cash: str) -> None:
    """The book has lost 4 % and must trip at 5 %, regardless of the cash paid in or out."""
    stage = Stage(breakers={"max_drawdown_pct": 5.0, "max_daily_loss_pct": 5.0})
    stage.set_position()
    assert stage.send(bar(2, 60.0)) == []
    assert kinds(stage.change(2, cash=cash)) == ["BookChanged"]
    left = float(stage.equity())
    one_percent = left / 96 / 100  # price move that costs 1 % with a position of 100
    assert stage.send(bar(3, 60.0 - 0.9 * one_percent)) == []
    assert len(all_of(BreakerTripped, stage.send(bar(4, 60.0 - 1.1 * one_percent)))) == 2


def test_a_new_loss_limit_measures_from_the_settings_change() -> None:
    stage = Stage(BTC, ETH)
    stage.set_position()
    stage.set_position(key=ETH)
    stage.send(bar(2, 50.0), bar(2, 50.0, key=ETH))
    stage.change(2, BTC, ETH, breakers={"max_drawdown_pct": 3.0, "max_daily_loss_pct": 3.0})
    assert stage.send(clock(2.1), bar(3, 49.0), clock(3.1), bar(4, 49.0), bar(4, 49.0, key=ETH)) == []
    assert len(all_of(BreakerTripped, stage.send(bar(5, 20.0), bar(5, 20.0, key=ETH)))) == 2


def test_short_sale_proceeds_cannot_be_paid_out() -> None:
    stage = Stage(cash="100000", risk=WIDE | {"order_pct": 90.0})
    stage.set_position("short")
    stage.send(bar(2, 140.0))
    assert stage.desk.accounts.cash == 190_000
    assert "only 64000 is free" in only(BookChangeRefused, stage.change(2, cash="1000")).reason


def test_equity_is_marked_at_the_new_interval() -> None:
    stage = Stage(mark_every_min=60)
    stage.change(2, mark_every_min=5)
    assert kinds(stage.send(clock(3), clock(4), clock(5))) == [EquityMarked.__name__]


# Breakers and halts


def test_a_tripped_breaker_outlives_the_removal_of_its_rule() -> None:
    stage = Stage(breakers={"max_drawdown_pct": 3.0})
    stage.set_position()
    assert only(BreakerTripped, stage.send(bar(2, 50.0))).rule == "drawdown"
    stage.change(3, breakers={"max_drawdown_pct": None})
    assert only(TradeRejected, stage.send(wants(4, "short"))).reason == "breaker"
    assert only(BreakerReset, stage.send(resume(5))).reason == "operator"


@pytest.mark.parametrize(
    ("meanwhile", "is_open"),
    [(clock(5), True), (resume(5), False), (clock(12), False)],
    ids=["soon", "resumed", "late"],
)
def test_a_tripped_breaker_returns_with_its_instrument(meanwhile: Event, *, is_open: bool) -> None:
    stage = Stage(BTC, ETH, breakers={"flash_move_pct": 5.0, "cooldown_min": 10})
    tripped = only(BreakerTripped, stage.send(bar(2, 50.0)))
    stage.change(3, ETH)
    stage.send(meanwhile)
    now = minutes_of(meanwhile.observed_at)
    answers = stage.change(now, BTC, ETH) + stage.send(bar(now, 50.0), wants(now, "long"))
    assert [each.until for each in all_of(BreakerTripped, answers)] == [tripped.until] * is_open
    assert len(all_of(OrderRequested, answers)) == (not is_open)
    assert len(all_of(OrderRequested, stage.send(clock(12)))) == is_open


@pytest.mark.parametrize("fills_late", [False, True])
def test_a_short_is_closed_once_its_instrument_is_not_shortable(*, fills_late: bool) -> None:
    stage = Stage(BTC, ETH)
    stage.set_position("long", key=ETH)
    entry = stage.send(wants(1, "short"))
    stage.fill(() if fills_late else entry)
    answers = stage.change(2, {"id": BTC, "shortable": False}, {"id": ETH, "shortable": False})
    answers += stage.fill(entry if fills_late else ())
    assert only(TradeProposed, answers).reason == "the position must be closed: not shortable"
    assert not all_of(OrderRequested, stage.fill(answers))
    assert [stage.held(), stage.held(ETH)] == [0, 100]


def test_the_kill_switch_survives_settings_changes() -> None:
    stage = Stage({"id": BTC, "closing": True}, ETH)
    stage.send(kill(1))
    stage.change(2, BTC, ETH, "NEW/USD@x")
    stage.send(bar(3, 100.0, key="NEW/USD@x"))
    for key in (BTC, ETH, "NEW/USD@x"):
        assert stage.desk.restriction_on(stage.desk.instruments[key], "close")
        assert only(TradeRejected, stage.send(wants(4, "long", key))).reason == "kill switch"
    assert len(all_of(OrderRequested, stage.send(resume(5)))) == 3


def test_an_operators_limit_is_kept_unless_new_settings_change_it() -> None:
    def limits() -> Any:
        return stage.desk.limits

    stage = Stage()
    stage.send(rules(1, order_pct=3.0, max_position_pct=7.0))
    stage.change(2, risk={"order_pct": 20.0})
    assert (limits().order_pct, limits().max_position_pct) == (20.0, 7.0)
    stage.send(rules(3, order_pct=4.0))
    stage.change(4, risk={"order_pct": 20.0}, mark_every_min=5)
    assert (limits().order_pct, limits().max_position_pct) == (4.0, 7.0)


@pytest.mark.parametrize(
    ("name", "old", "commanded", "new", "expected"),
    [
        ("order_pct", 20.0, 2.0, 15.0, 2.0),
        ("order_pct", 20.0, 2.0, 1.0, 1.0),
        ("max_orders_per_day", None, 2.0, 9, 2),
        ("max_orders_per_day", 9, 2.0, None, None),
        ("min_reward_to_risk", 1.0, 3.0, 2.0, 3.0),
        ("min_reward_to_risk", 1.0, 3.0, 0.5, 0.5),
    ],
)
def test_only_a_looser_setting_loosens_an_operators_limit(
    name: str, old: float | None, commanded: float, new: float | None, expected: float | None
) -> None:
    stage = Stage()
    strategy = {"stop_atr": 1.0, "take_profit_atr": 4.0}
    stage.change(1, risk={name: old}, strategy=strategy)
    stage.send(rules(2, **{name: commanded}))
    stage.change(3, risk={name: new}, strategy=strategy)
    assert getattr(stage.desk.limits, name) == expected


def test_the_daily_entry_count_survives_a_settings_change() -> None:
    stage = Stage(BTC, ETH, risk=WIDE | {"max_orders_per_day": 2})
    stage.set_position()
    stage.change(2, ETH, BTC, risk={"max_orders_per_day": 1})
    assert only(TradeRejected, stage.send(wants(3, "long", ETH))).reason == "too many orders"


# Orders


def test_a_settings_change_rejects_trades_awaiting_confirmation() -> None:
    stage = Stage(BTC, ETH, risk=WIDE | {"confirm_above_notional": 9_000.0, "order_pct": 5.0})
    entry = only(OrderRequested, stage.send(wants(1, "long")))
    stage.change(1.5, BTC, ETH, risk={"order_pct": 10.0})
    stage.send(wants(1.5, "flat"), canceled(entry))
    asked = only(ConfirmationRequested, stage.send(wants(2, "long", ETH)))
    answers = stage.change(3, BTC, ETH)
    assert only(TradeRejected, answers).reason == "new settings"
    assert only(AlertRaised, stage.send(confirm(4, asked.id))).severity == "warning"


def test_a_canceled_stop_is_requested_again_at_the_new_tick_size() -> None:
    stage = Stage({"id": BTC, "tick_size": "0.01"})
    orders = all_of(OrderRequested, stage.set_position(stop=90.13, take_profit_pct=10.07))
    assert [(o.trigger_price, o.trigger_pct) for o in orders[:2]] == [
        (Decimal("90.13"), None),
        (None, Decimal("10.07")),
    ]
    stage.change(2, {"id": BTC, "tick_size": "0.5"})
    again = [only(OrderRequested, stage.send(canceled(order))) for order in orders[:2]]
    assert [o.trigger_price for o in again] == [Decimal(90), Decimal("110.5")]


def test_a_closing_instrument_is_closed_removed_and_can_be_added_again() -> None:
    stage = Stage(BTC, ETH)
    orders = all_of(OrderRequested, stage.set_position(stop=90.0))
    refused = only(BookChangeRefused, stage.change(2, ETH))
    assert refused.reason.startswith(f"{BTC}: cannot leave the book with a position of 100 and 1 working order")
    answers = stage.change(3, {"id": BTC, "closing": True}, ETH)
    assert only(TradeApproved, answers).reduce_only
    stage.fill(answers)
    stage.send(canceled(orders[0]))
    assert kinds(stage.change(4, ETH)) == ["BookChanged"]
    late = only(OrderRequested, answers)
    assert stage.send(accepted(late), bar(5, 100.0)) == [], "on its way as the instrument left"
    assert [event for event in stage.send(filled(late, 100.0, number=1)) if isinstance(event, BreakerTripped)]
    stage.send(resume(5))
    stage.change(6, BTC, ETH)
    assert stage.held() == 0
    stage.send(bar(7, 100.0))
    assert all_of(OrderRequested, stage.send(wants(7, "long")))


# Votes


def test_a_question_to_removed_models_ends_without_an_outage() -> None:
    stage = Stage(models=3, breakers={"max_failed_votes": 1})
    asked = all_of(VerdictRequested, stage.send(bar(30, 100.0)))
    assert len(asked) == 3
    stage.change(30.1, models=2)
    answers = stage.send(*(verdict(request, "BUY") for request in asked), clock(32))
    assert not all_of(ConsensusReached, answers)
    assert not all_of(ConsensusFailed, answers)


def test_a_book_votes_again_once_a_spare_replaces_its_failing_model() -> None:
    stage = Stage(models=3, analysts={"models": ["m0"]}, consensus={"agree": 1})
    asked = only(VerdictRequested, stage.send(bar(30, 100.0)))
    assert all_of(ConsensusFailed, stage.send(no_verdict(asked)))
    stage.change(31, analysts={"models": ["m1"]})
    asked = only(VerdictRequested, stage.send(bar(45, 100.0)))
    assert asked.model == "m1"
    assert only(ConsensusReached, stage.send(verdict(asked, "BUY"))).action == "BUY"


@pytest.mark.parametrize(("on_news", "requests"), [(True, 3), (False, 0)])
def test_a_running_book_can_stop_spending_its_budget_on_news(on_news: bool, requests: int) -> None:
    stage = Stage(models=3, analysts={"on_news": True})
    stage.change(2, analysts={"on_news": on_news})
    assert len(all_of(VerdictRequested, stage.send(news(3, "An upgrade")))) == requests
    assert len(all_of(VerdictRequested, stage.send(bar(30, 100.0)))) == 3


def test_a_vote_is_dropped_when_the_models_change() -> None:
    def proposed(models: int) -> list[Event]:
        stage = Stage(models=3)
        stage.send(pause(1))
        assert only(TradeRejected, stage.send(vote(2, "BUY"))).reason == "paused"
        stage.change(3, models=models)
        return all_of(TradeProposed, stage.send(resume(3), bar(4, 100.0)))

    assert len(proposed(models=3)) == 1
    assert proposed(models=2) == []


def test_a_shorter_bias_ttl_applies_to_existing_votes() -> None:
    stage = Stage(models=3, strategy={"bias_ttl_min": 60})
    stage.send(pause(1), vote(2, "BUY"))
    stage.change(10, strategy={"bias_ttl_min": 5})
    assert all_of(TradeProposed, stage.send(resume(10), bar(11, 100.0))) == []


def test_reordering_instruments_keeps_their_positions() -> None:
    names = [f"N{n}/USD@x" for n in range(64)]
    stage = Stage(*names, risk=WIDE | {"order_pct": 1.0})
    for n in range(0, 64, 7):
        stage.set_position("short" if n % 2 else "long", key=names[n])
    held = open_positions(stage.desk)
    worth = stage.equity()
    assert [type(event) for event in stage.change(2, *reversed(names))] == [BookChanged]
    assert open_positions(stage.desk) == held
    assert stage.equity() == worth
    assert not all_of(CancelRequested, stage.change(3, *names))


def test_repeats_the_requested_settings_even_if_an_older_release_wrote_them() -> None:
    """An audit compares `BookChanged` byte for byte, and each release may add settings with defaults."""
    settings = json.decode(settings_of(make_book()))
    del settings["risk"]["max_orders_per_day"]
    older = json.encode(settings).decode()
    request = make_input(BookChangeRequested, 0, "book", operator="ann", settings=older)
    (answer,) = RunningBook("book").process(replace(request, book="book", seq=1))
    assert isinstance(answer, BookChanged)
    assert answer.settings == older
