"""The operator hears of unanswered orders, crashes and suspected splits, and can settle them."""

from contextlib import closing
from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.connectors.feeds.protocol import SplitFinding
from quorum.display.formats import span
from quorum.schemas.alerts.catalog import Alert, Problem
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import BookResumed, KillSwitchPulled, TradeRequested
from quorum.schemas.events.execution import CancelRequested, OrderAccepted, OrderCanceled, OrderFilled, OrderRequested
from quorum.schemas.events.operations import AlertRaised, ExecutorReported
from quorum.schemas.topics import BOOKS, PROGRESS
from quorum.streams.ops.book_view import BookView
from quorum.streams.ops.command_outcome import CommandOutcome
from quorum.streams.ops.commands import wait_for_effect
from quorum.streams.ops.status import status_of
from quorum.streams.workers.feeds.book_feeds import alerts_of
from quorum.streams.workers.feeds.feed_runner import FeedAlert
from quorum.streams.workers.feeds.split_evidence import SplitEvidence
from tests.support.agents.builders import BTC, make_book
from tests.support.streams.transports.embedded.rig import Rig, running

VENUE = BTC.partition("@")[2]
LIMITS = {"max_order_notional": 1e6, "max_position_notional": 1e6, "max_orders_per_day": 9, "max_daily_loss": 1e6}
OWN = make_book(models=0, accounts={VENUE: {"kind": "own", **LIMITS}}, risk={"manual_trades": True})
PAPER = make_book(models=0, risk={"manual_trades": True})


def view_of(rig: Rig) -> BookView:
    with rig.log.watcher() as watcher:
        return watcher.overview.books[rig.log.book]


def orders(rig: Rig, role: str) -> list[OrderRequested]:
    return [each for each in rig.events(OrderRequested) if each.role == role]


def answer(rig: Rig, kind: type[Event], order: OrderRequested, **fields: Any) -> None:
    rig.send(kind(**rig.stamp(), key=BTC, book=rig.log.book, order=order.id, **fields))  # type: ignore[call-arg]
    rig.settle()


def ask_for_long(rig: Rig) -> None:
    rig.trade(2, 1000.0)
    rig.command(TradeRequested, instrument=BTC, target="long", max_quantity=Decimal(2), stop_price=900.0)
    rig.trade(2, 1000.0)


def fill_entry(rig: Rig) -> None:
    (entry,) = orders(rig, "entry")
    amounts = {"quantity": entry.quantity, "price": Decimal(1000), "fee": Decimal(0), "leaves_quantity": Decimal(0)}
    answer(rig, OrderFilled, entry, side="buy", **amounts)
    answer(rig, OrderAccepted, orders(rig, "stop")[0])


# Unanswered orders


def test_an_order_that_a_users_executor_leaves_unanswered_is_a_problem_until_the_answer() -> None:
    with running(OWN) as rig:
        ask_for_long(rig)
        assert not any(view_of(rig).venue_problems(rig.now))
        rig.trade(15, 1000.0)
        assert len(list(view_of(rig).venue_problems(rig.now))) == 1
        assert len(orders(rig, "entry")) == 1

        fill_entry(rig)
        rig.trade(15, 1000.0)
        assert not any(view_of(rig).venue_problems(rig.now))


@pytest.mark.parametrize("restarts", [False, True])
def test_an_unanswered_exit_is_repeated_under_its_id_also_after_a_kill(restarts: bool) -> None:
    with running(OWN) as rig:
        ask_for_long(rig)
        fill_entry(rig)
        rig.command(TradeRequested, instrument=BTC, target="flat")
        rig.trade(5, 1000.0)
        (first,) = orders(rig, "exit")
        if restarts:
            rig.restart()

        rig.command(KillSwitchPulled)
        rig.trade(25, 1000.0)
        sent = orders(rig, "exit")
        assert 2 <= len(sent) <= 4
        assert set(sent) == {first}

        answer(rig, OrderAccepted, first)
        rig.trade(45, 1000.0)
        assert orders(rig, "exit") == sent


def critical(rig: Rig) -> list[str]:
    return [each.text for each in rig.events(AlertRaised) if each.severity == "critical"]


@pytest.mark.parametrize("stalled", ["exit", "stop"])
def test_an_accepted_order_that_should_have_filled_raises_one_alert_and_changes_the_state(stalled: str) -> None:
    with running(OWN) as rig:
        ask_for_long(rig)
        fill_entry(rig)
        price = 1000.0 if stalled == "exit" else 890.0
        if stalled == "exit":
            rig.command(TradeRequested, instrument=BTC, target="flat")
            rig.trade(1, price)
            answer(rig, OrderAccepted, orders(rig, "exit")[0])
        rig.trade(55, price)
        assert (view_of(rig).state(rig.now), critical(rig)) == ("running", [])

        rig.trade(10, price)
        (text,) = critical(rig)
        assert f"has not ended the {stalled}" in text
        assert view_of(rig).state(rig.now) == "no venue"

        amounts = {"quantity": Decimal(2), "price": Decimal(price), "fee": Decimal(0), "leaves_quantity": Decimal(0)}
        answer(rig, OrderFilled, orders(rig, stalled)[0], side="sell", **amounts)
        rig.trade(2, price)
        assert view_of(rig).state(rig.now) == "running"


@pytest.mark.parametrize("remembered", [100_000, 3])
@pytest.mark.parametrize("restarts", [False, True])
def test_another_fill_under_a_known_id_halts_the_book_and_a_repeat_does_not(
    remembered: int, restarts: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in "workers.sequencer.intake", "transports.embedded.host":
        monkeypatch.setattr(f"quorum.streams.{module}.REMEMBERED_IDS", remembered)
    with running(OWN) as rig:
        ask_for_long(rig)
        fill_entry(rig)
        (fill,) = rig.events(OrderFilled)
        for price, state in (1000, "running"), (1001, "halted"):
            rig.trade(5, 1000.0)
            if restarts:
                rig.restart()
            rig.send(replace(fill, price=Decimal(price), occurred_at=rig.now, observed_at=rig.now))
            rig.settle()
            assert view_of(rig).state(rig.now) == state
            assert {"was not booked" in text for text in critical(rig)} == ({True} if state == "halted" else set())
        assert view_of(rig).unbooked == {BTC: fill.quantity}


def kill_and_fill_the_exit(rig: Rig) -> CommandOutcome:
    rig.command(KillSwitchPulled)
    rig.trade(2, 1000.0)
    (exit_order,) = orders(rig, "exit")
    amounts = {"price": Decimal(1000), "fee": Decimal(0), "leaves_quantity": Decimal(0)}
    answer(rig, OrderFilled, exit_order, side="sell", quantity=exit_order.quantity, **amounts)
    for stop in orders(rig, "stop"):
        if stop.id in view_of(rig).projection.orders:
            answer(rig, OrderCanceled, stop)
    rig.trade(2, 1000.0)
    return wait_for_effect(rig.log, rig.events(KillSwitchPulled)[0], 1, deadline_s=0)


def test_a_kill_names_what_a_refused_fill_has_left_at_the_venue_until_the_book_is_resumed() -> None:
    with running(OWN) as rig:
        ask_for_long(rig)
        fill_entry(rig)
        (fill,) = rig.events(OrderFilled)
        rig.send(replace(fill, quantity=Decimal(14), observed_at=rig.now))
        rig.settle()
        rig.restart()

        outcome = kill_and_fill_the_exit(rig)
        assert (outcome.status, outcome.is_final, view_of(rig).state(rig.now)) == ("closing", True, "closing")
        assert f"14 {BTC} at the venue" in outcome.sentence(rig.events(KillSwitchPulled)[0], 30)
        rig.command(BookResumed)
        rig.trade(2, 1000.0)
        assert view_of(rig).unbooked_positions == []


@pytest.mark.parametrize("restarts", [False, True])
def test_a_kill_cancels_a_half_filled_stop_and_sells_the_rest_once_that_is_answered(restarts: bool) -> None:
    with running(OWN) as rig:
        ask_for_long(rig)
        fill_entry(rig)
        (stop,) = orders(rig, "stop")
        half = {"quantity": stop.quantity / 2, "leaves_quantity": stop.quantity / 2}
        answer(rig, OrderFilled, stop, side="sell", price=Decimal(900), fee=Decimal(0), **half)
        rig.command(KillSwitchPulled)
        if restarts:
            rig.restart()

        rig.trade(12, 1000.0)
        assert ([each.order for each in rig.events(CancelRequested)], orders(rig, "exit")) == ([stop.id], [])
        answer(rig, OrderCanceled, stop)
        assert [each.quantity for each in orders(rig, "exit")] == [stop.quantity / 2]


def test_the_status_names_the_cause_of_a_halt_after_its_alert_has_left_the_newest_records() -> None:
    with running(OWN) as rig:
        ask_for_long(rig)
        fill_entry(rig)
        fill_entry(rig)  # once too often
        rig.restart()
        rig.trade(2, 1000.0)
        for newest in {BOOKS: 1, PROGRESS: 1}, None:
            with rig.log.watcher(newest) as watcher:
                status = status_of(watcher.overview.books[OWN.name], rig.now)
            assert (status.state, "an unknown order filled" in status.reason) == ("halted", True)

        rig.command(BookResumed)
        rig.trade(2, 1000.0)
        assert "halt" not in status_of(view_of(rig), rig.now).reason


# Crashes


@pytest.mark.parametrize("shuts_down", [False, True])
def test_a_start_after_a_crash_says_how_long_the_book_was_away(shuts_down: bool) -> None:
    with running(PAPER) as rig:
        first = rig.host.turns()
        next(first)
        rig.trade(2, 1000.0)
        if shuts_down:
            first.close()
        rig.now += 20 * NS_PER_MIN + NS_PER_S

        rig.restart()
        with closing(rig.host.turns()) as second:
            next(second)
        warnings = [each.text for each in rig.events(AlertRaised) if each.severity != "info"]
        assert [span(20 * NS_PER_MIN) in each for each in warnings] == ([] if shuts_down else [True])
        first.close()


# Suspected splits


def finding(rig: Rig, book: Book, priced_at: int) -> SplitFinding | None:
    evidence = SplitEvidence(rig.log)
    assert evidence.request_check(BTC, priced_at) is None
    evidence.refresh([book])
    return evidence.request_check(BTC, priced_at)


@pytest.mark.parametrize(
    ("counted_s", "reported_s", "fields", "expected"),
    [
        (1, 20, {}, "no split"),
        (-50, 1, {}, "no split"),
        (-70, 1, {}, "unconfirmed"),
        (1, 5, {}, "unconfirmed"),
        (1, 20, {"problem": "the venue holds 3, and the book 2"}, "unconfirmed"),
        (1, 20, {"problem": "entries are banned", "only_bans_entries": True}, "no split"),
        (1, 20, {"left": ""}, "unconfirmed"),
        (1, 20, {"left": f"2 OTHER@{VENUE}, order 7 in {BTC} to buy 2"}, "unconfirmed"),
        (1, 20, {"left": f"2 OTHER@{VENUE}, -0.5 {BTC} and more"}, "no split"),
    ],
)
def test_only_a_recent_and_confirmed_count_rules_out_a_split(
    counted_s: int, reported_s: int, fields: dict[str, Any], expected: SplitFinding
) -> None:
    at_broker = make_book(models=0, accounts={VENUE: {"exchange": "binance", **LIMITS}})
    with running(OWN) as rig:
        ask_for_long(rig)
        assert finding(rig, at_broker, rig.now) == "no shares"
        fill_entry(rig)
        rig.trade(2, 1000.0)
        assert finding(rig, OWN, rig.now) == "no shares"

        priced_at = rig.now
        rig.now += reported_s * NS_PER_S
        count: dict[str, Any] = {"counted_at": priced_at + counted_s * NS_PER_S, "left": f"2 {BTC}"} | fields
        rig.send(ExecutorReported(**rig.stamp(), key=OWN.name, book=OWN.name, venue=VENUE, **count))
        rig.settle()
        assert finding(rig, at_broker, priced_at) == expected


def test_a_book_whose_prices_are_held_is_not_running_and_a_resume_settles_the_doubt() -> None:
    with running(PAPER) as rig:
        ask_for_long(rig)
        assert view_of(rig).state(rig.now) == "running"
        priced_at = rig.now
        down = Problem("action_source_down", source="yahoo")
        held = Alert("prices_held", instrument=BTC, last_price=100.0, price=50.0, day="2024-01-01", reason=down)
        (hold,) = alerts_of(PAPER, [FeedAlert(BTC, held)], rig.now)
        rig.send(hold)
        rig.settle()
        assert view_of(rig).state(rig.now) == "stale prices"
        with closing(rig.log.follower(60)) as shown_on_the_page:
            shown_on_the_page.catch_up()
            assert shown_on_the_page.overview.books[PAPER.name].withheld_price_reasons == [held.text]
        assert finding(rig, PAPER, priced_at) == "no shares"

        rig.now += NS_PER_S
        rig.command(BookResumed)
        rig.settle()
        assert finding(rig, PAPER, priced_at) == "no split"
        assert finding(rig, PAPER, rig.now) == "no shares"
        rig.trade(2, 660.0)
        assert not view_of(rig).withheld_price_reasons
