"""Tests of the checker itself: a correct log passes, and every planted fault is reported by its kind."""

from collections.abc import Callable
from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import BacklogFound, BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.decisions import BreakerReset, BreakerTripped, TradeApproved, TradeRejected
from quorum.schemas.events.execution import CancelRequested, OrderCanceled, OrderFilled, OrderRequested, Side
from quorum.schemas.events.verdicts import QuestionAsked
from tests.support.agents.builders import BTC, ETH, at, bar, make_book, make_input
from tests.support.simulation.checker import violations

LATENCY_MS = 1000
LATER = LATENCY_MS / 60_000
"""Venue latency in minutes."""


class LogBuilder:
    """Builder of scripted logs: a book with 10,000 in cash, and two instruments at prices around 100."""

    def __init__(self, **sections: Any) -> None:
        risk = {"order_pct": 20.0, "max_position_pct": 20.0, "max_exposure_pct": 30.0} | sections.pop("risk", {})
        strategy = {"stop_atr": 2.0} | sections.pop("strategy", {})
        venue = {"latency_ms": LATENCY_MS}
        self.book = make_book(
            (BTC, {"id": ETH, "shortable": False}),
            models=0,
            cash=10_000,
            risk=risk,
            strategy=strategy,
            venue=venue,
            **sections,
        )
        self.events: list[Event] = []
        self.bars(0, 1)

    def add(self, kind: type[Event], minutes: float, key: str = BTC, **fields: Any) -> str:
        """Append an event and return its id."""
        return self.append(make_input(kind, minutes, key, **fields))

    def append(self, event: Event) -> str:
        seq = len(self.events) + 1
        self.events.append(replace(event, id=f"event-{seq}", book="book", seq=seq))
        return f"event-{seq}"

    def bars(self, start: int, end: int, price: float = 100.0, **fields: Any) -> None:
        """Append one-minute bars in which both instruments trade at one price."""
        for minute in range(start, end):
            for key in (BTC, ETH):
                self.append(bar(minute + 1, price, key=key, volume=1e6, **fields))

    def approve(self, minutes: float, side: Side, quantity: int, key: str = BTC, **fields: Any) -> str:
        defaults = {"proposal": "p", "price": Decimal(100), "reduce_only": False, "stop_price": Decimal(95)} | fields
        return self.add(TradeApproved, minutes, key, instrument=key, side=side, quantity=Decimal(quantity), **defaults)

    def order(self, minutes: float, side: Side, quantity: int, key: str = BTC, **fields: Any) -> str:
        defaults = {"role": "entry", "order_type": "market", "approval": f"event-{len(self.events)}"} | fields
        return self.add(OrderRequested, minutes, key, instrument=key, side=side, quantity=Decimal(quantity), **defaults)

    def enter(self, minutes: float = 1, side: Side = "buy", quantity: int = 10, key: str = BTC, **fields: Any) -> str:
        """Approve and request an entry with its stop; return the entry's id."""
        approval = self.approve(minutes, side, quantity, key)
        entry = self.order(minutes, side, quantity, key, approval=approval, **fields)
        self.stop(minutes, "sell" if side == "buy" else "buy", quantity, entry, approval, key)
        return entry

    def stop(self, minutes: float, side: Side, quantity: int, entry: str, approval: str, key: str = BTC) -> str:
        order = {"role": "stop", "order_type": "stop", "trigger_distance": Decimal(5), "reduce_only": True}
        return self.order(minutes, side, quantity, key, approval=approval, protects=entry, **order)

    def fill(self, minutes: float, order: str, side: Side, quantity: int, price: int = 100) -> None:
        """Fill an order at the venue; the book observes the fill one latency later."""
        fields = {"order": order, "price": Decimal(price), "fee": Decimal(1), "leaves_quantity": Decimal(0)}
        fill = make_input(OrderFilled, minutes, BTC, side=side, quantity=Decimal(quantity), **fields)
        self.append(replace(fill, observed_at=fill.occurred_at + LATENCY_MS * NS_PER_MS))

    def broken(self) -> set[str]:
        return {violation.kind for violation in violations(self.book, self.events)}


def entered(**sections: Any) -> tuple[LogBuilder, str]:
    """Return a log with an entry of 10 that filled after two minutes, and the entry's id."""
    log = LogBuilder(**sections)
    entry = log.enter()
    log.bars(1, 2)
    log.fill(2, entry, "buy", 10)
    return log, entry


def test_a_correct_log_passes() -> None:
    log, _ = entered()
    log.bars(2, 4)
    log.fill(4.5, "event-5", "sell", 10, 95)
    log.add(BookPaused, 5, operator="ann")
    log.add(BookResumed, 6, operator="ann")
    reversal = log.enter(7, "sell")
    log.bars(7, 8, price=300.0)
    log.fill(8, reversal, "sell", 4)
    log.bars(8, 10)
    assert log.broken() == set()


def runs_away(log: LogBuilder, entry: str) -> None:
    log.fill(2, entry, "buy", 10, 250)


def beyond_its_notional(log: LogBuilder, entry: str) -> None:
    log.fill(2, entry, "buy", 10, 110)


def fills_too_much(log: LogBuilder, entry: str) -> None:
    log.fill(2, entry, "buy", 11)


def turns_too_far(log: LogBuilder, entry: str) -> None:
    """The stop has already closed the position that the reversal was to close."""
    log.fill(2, entry, "buy", 10)
    reversal = log.enter(3, "sell", 15)
    log.fill(3, "event-5", "sell", 10)
    log.fill(4, reversal, "sell", 15)


def enters_both(log: LogBuilder, entry: str) -> None:
    other = log.enter(1, quantity=25, key=ETH)
    log.fill(2, entry, "buy", 10)
    log.fill(2, other, "buy", 25)


def stop_opens(log: LogBuilder, entry: str) -> None:
    log.fill(2, "event-5", "sell", 10)


def opens_while_paused(log: LogBuilder, entry: str) -> None:
    log.add(BookPaused, 1, operator="ann")
    log.fill(2, entry, "buy", 10)


def opens_after_a_breaker(log: LogBuilder, entry: str) -> None:
    """A reset allows new orders, but this old one should have been canceled."""
    log.add(BreakerTripped, 1, rule="flash_move", limit=5.0, value=6.0, until=0)
    log.add(BreakerReset, 1.5, rule="flash_move", reason="cooldown")
    log.fill(2, entry, "buy", 10)


def fills_after_cancel(log: LogBuilder, entry: str) -> None:
    log.add(CancelRequested, 1, instrument=BTC, order=entry, reason="r")
    log.fill(2, entry, "buy", 10)


def fills_after_its_stop(log: LogBuilder, entry: str) -> None:
    log.fill(2, entry, "buy", 5)
    log.fill(3, "event-5", "sell", 5)
    log.fill(4, entry, "buy", 5)


def loses_its_stop(log: LogBuilder, entry: str) -> None:
    log.fill(2, entry, "buy", 10)
    log.add(OrderCanceled, 3, order="event-5")
    log.bars(3, 5)


def stop_sleeps(log: LogBuilder, entry: str) -> None:
    log.fill(2, entry, "buy", 10)
    log.bars(2, 5, price=90.0)


def survives_the_kill(log: LogBuilder, entry: str) -> None:
    log.fill(2, entry, "buy", 10)
    log.add(KillSwitchPulled, 3, operator="ann")
    log.bars(3, 5)


def enters_twice(log: LogBuilder, entry: str) -> None:
    log.enter(2)


def orders_alone(log: LogBuilder, entry: str) -> None:
    log.order(2, "buy", 1, ETH, approval="nobody")


def fills_the_unknown(log: LogBuilder, entry: str) -> None:
    log.fill(2, "unheard of", "buy", 1)


def sells_what_it_lacks(log: LogBuilder, entry: str) -> None:
    log.fill(2, log.enter(1, "sell", 1, ETH), "sell", 1)


def exits_at_large(log: LogBuilder, entry: str) -> None:
    log.approve(2, "sell", 10, reduce_only=True)
    log.order(2, "sell", 10, role="exit")


def miscounts_cash(log: LogBuilder, entry: str) -> None:
    log.fill(2, entry, "buy", 10)
    sums = dict.fromkeys(("realised_pnl", "total_realised_pnl"), Decimal(0)) | dict.fromkeys(
        ("fee", "total_fees"), Decimal(1)
    )
    position: dict[str, Any] = {
        "instrument": BTC,
        "order": entry,
        "quantity": Decimal(10),
        "average_price": Decimal(100),
        **sums,
    }
    log.add(PositionChanged, 2.1, cash=Decimal(9000), **position)


def miscounts_equity(log: LogBuilder, entry: str) -> None:
    sums = dict.fromkeys(("unrealised_pnl", "realised_pnl", "fees", "gross_exposure"), Decimal(0))
    log.add(EquityMarked, 2, "book", equity=Decimal(10_001), cash=Decimal(10_000), **sums)


def enters_on_a_backlog(log: LogBuilder, entry: str) -> None:
    log.add(BacklogFound, 1.1, "book", until=at(5))
    log.enter(2)


def asks_on_a_backlog(log: LogBuilder, entry: str) -> None:
    log.add(BacklogFound, 1.1, "book", until=at(5))
    question: dict[str, Any] = {"question": "q", "models": ("m",), "prompt": (), "prompt_version": "v2"}
    log.add(QuestionAsked, 2, instrument=BTC, deadline_at=at(3), trigger="cadence", prompt_sha256="0", **question)


def enters_on_an_old_price(log: LogBuilder, entry: str) -> None:
    log.append(bar(2, 100.0, observed_at=at(9)))
    log.enter(9)


def fills_after_its_time(log: LogBuilder, entry: str) -> None:
    log.fill(2.1, log.enter(1, key=ETH, expires_at=at(2)), "buy", 1)


@pytest.mark.parametrize(
    ("fault", "kind"),
    [
        (enters_on_a_backlog, "entry on a backlog"),
        (asks_on_a_backlog, "asked on a backlog"),
        (enters_on_an_old_price, "old price"),
        (fills_after_its_time, "filled after expiry"),
        (runs_away, "position limit"),
        (beyond_its_notional, "max notional"),
        (fills_too_much, "overfilled"),
        (turns_too_far, "beyond approval"),
        (enters_both, "exposure limit"),
        (stop_opens, "reduce-only"),
        (opens_while_paused, "opened in a halt"),
        (opens_after_a_breaker, "opened in a halt"),
        (fills_after_cancel, "filled after cancel"),
        (fills_after_its_stop, "opened after its stop"),
        (loses_its_stop, "unprotected"),
        (stop_sleeps, "open beyond its stop"),
        (survives_the_kill, "survived the kill switch"),
        (enters_twice, "two entries"),
        (orders_alone, "no approval"),
        (fills_the_unknown, "unknown order"),
        (sells_what_it_lacks, "short"),
        (exits_at_large, "may open"),
        (miscounts_cash, "accounts"),
        (miscounts_equity, "accounts"),
    ],
)
def test_a_planted_fault_is_reported_by_its_kind(fault: Callable[[LogBuilder, str], None], kind: str) -> None:
    log = LogBuilder()
    entry = log.enter(max_notional=Decimal(1050))
    fault(log, entry)
    assert kind in log.broken()


def test_reports_entries_beyond_the_daily_limit_and_without_confirmation() -> None:
    log = LogBuilder(risk={"max_orders_per_day": 1, "confirm_above_notional": 1500})
    log.approve(1, "buy", 10)
    assert log.broken() == set()
    log.approve(2, "buy", 16)
    assert log.broken() == {"orders a day", "unconfirmed"}


@pytest.mark.parametrize("refused", [False, True])
def test_reports_a_missing_entry_after_a_halt_ends(refused: bool) -> None:
    log = LogBuilder(strategy={"rule": "ema_cross"})
    for minute in range(1, 10):
        log.bars(minute, minute + 1, price=100.0 + minute)
        if minute == 5:
            log.add(BreakerTripped, 6, "book", rule="daily_loss", limit=5.0, value=6.0, until=0)
            for key in (BTC, ETH) if refused else ():
                log.add(TradeRejected, 6, key, instrument=key, proposal="p", reason="breaker")
    assert log.broken() == set()
    log.add(BreakerReset, 10, "book", rule="daily_loss", reason="new_day")
    log.bars(10, 13, price=120.0)
    assert log.broken() == set()
    log.bars(13, 14, price=121.0)
    [first, second] = violations(log.book, log.events)
    assert (first.kind, first.at, {first.instrument, second.instrument}) == ("stuck", at(14), {BTC, ETH})
