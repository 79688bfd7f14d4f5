"""Add random pre-trade checks to a hostile scenario, and verify them from the log alone."""

from collections.abc import Iterator
from datetime import datetime
from decimal import Decimal
from random import Random
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

from msgspec.structs import replace

from quorum.schemas.base import NS_PER_S, Event, venue_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.hours import WEEKDAYS, TradingHours
from quorum.schemas.book.risk import Group
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.execution import OrderFilled
from tests.support.simulation import sessions
from tests.support.simulation.hostile import Scenario

if TYPE_CHECKING:
    from tests.support.simulation.checker import Checker

SESSIONS = ("01:10-01:55", "02:20-04:00", "04:30-17:00")
ROUNDING = Decimal("1e-9")


def with_checks(scenario: Scenario) -> Scenario:
    """Return a scenario in which about half of the optional checks are on."""
    random = Random(f"checks {scenario.seed}")
    book = scenario.book
    symbols = tuple(dict.fromkeys(each.id.partition("@")[0] for each in book.instruments))
    settings: dict[str, Any] = {
        "max_net_exposure_pct": random.choice((3.0, 20.0)),
        "groups": {"some": Group(instruments=symbols[:2], max_exposure_pct=random.choice((6.0, 30.0)))},
        "min_cash_pct": random.choice((0.0, 90.0)),
        "max_open_orders": random.choice((1, 2)),
        "collar_last_bps": random.choice((20.0, 300.0)),
        "hours": {"x": TradingHours(zone="Europe/Berlin", sessions=SESSIONS)},
        "restricted": symbols[2:3],
    }
    chosen = {name: value for name, value in settings.items() if random.random() < 0.5}
    if random.random() < 0.3:
        chosen["max_positions"] = random.choice((1, 2))
    return scenario._replace(book=replace(book, risk=replace(book.risk, **chosen)))


def symbols_in_use(checker: Checker) -> set[str]:
    """Return the symbols that are held or have a working entry. The venues of one and a future's contracts are one."""
    entries = (order for order in checker.orders.values() if order.left and order.request.role == "entry")
    names = {name for name, quantity in checker.accounts.quantity.items() if quantity}
    return {symbol_of(checker.book, name) for name in names | {order.request.instrument for order in entries}}


def symbol_of(book: Book, name: str) -> str:
    successors = {instrument.id: instrument.roll_to for instrument in book.instruments}
    while successors.get(name):
        name = successors[name]
    return name.partition("@")[0] if book.execution.route else name


def is_barred(book: Book, name: str, at: int) -> bool:
    """Return whether an instrument is restricted, or its venue closed. Only sessions within one day are supported."""
    hours = book.risk.hours.get(venue_of(name))
    if hours:
        local = datetime.fromtimestamp(at // NS_PER_S, ZoneInfo(hours.zone))
        is_within = any(session[:5] <= f"{local:%H:%M}" < session[6:] for session in hours.sessions)
        if not is_within or WEEKDAYS[local.weekday()] not in hours.days:
            return True
    return name.partition("@")[0] in book.risk.restricted


def faults(event: Event, checker: Checker) -> Iterator[str]:
    """Yield the checks that an entry's approval or fill breaks."""
    yield from sessions.faults(event, checker)
    if isinstance(event, TradeApproved) and not event.reduce_only:
        yield from _of_approval(event, checker)
    order = checker.orders.get(event.order) if isinstance(event, OrderFilled) else None
    if isinstance(event, OrderFilled) and order and order.decision and order.request.role == "entry":
        if is_barred(checker.book, event.key, checker.traded_at(event)):
            yield "filled while closed or restricted"
        collar = checker.limits["collar_last_bps"]
        last = order.decision.prices[event.key]
        if trigger := order.request.trigger_price:  # a stop entry's collar counts from there
            last = max(last, trigger) if order.sign > 0 else min(last, trigger)
        if collar and order.sign * (event.price - last) > last * (collar / 10_000 + ROUNDING):
            yield "filled outside the collar"


def _of_approval(entry: TradeApproved, checker: Checker) -> Iterator[str]:
    accounts = checker.accounts
    risk = checker.book.risk
    side = 1 if entry.side == "buy" else -1
    working = [order for order in checker.orders.values() if order.left and order.request.role == "entry"]
    if risk.max_open_orders and len(working) >= risk.max_open_orders:
        yield "too many open orders"
    if risk.max_positions and len(symbols_in_use(checker) | {symbol_of(checker.book, entry.key)}) > risk.max_positions:
        yield "too many positions"
    held = {name: side * quantity for name, quantity in accounts.quantity.items()}
    held[entry.key] = max(held[entry.key], Decimal(0)) + entry.quantity
    for order in working:
        held[order.request.instrument] += order.left if order.sign == side else 0
    worth = {
        name: size * accounts.price[name] * accounts.units[name] * accounts.rate(name)
        for name, size in held.items()
        if size
    }
    percent = accounts.equity() * (1 + ROUNDING) / 100
    if risk.max_net_exposure_pct and sum(worth.values()) > percent * Decimal(risk.max_net_exposure_pct):
        yield "beyond the net exposure"
    for group in risk.groups.values():
        members = {name: abs(size) for name, size in worth.items() if name.partition("@")[0] in group.instruments}
        if entry.key in members and sum(members.values()) > percent * Decimal(group.max_exposure_pct):
            yield "beyond a group's exposure"
