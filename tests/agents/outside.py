"""Simulated models, venue and operators for property tests.

Every answer is derived from the id of its request, so the same requests get the same answers at the same turns, no
matter how the market was cut into frames and spans.
"""

from __future__ import annotations

from collections.abc import Iterable
from decimal import Decimal

import msgspec

from quorum.agents.common.money import exact
from quorum.agents.desk import Desk
from quorum.schemas.base import Event
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.verdicts import PricePart, QuestionAsked, VerdictRequested
from tests.agents.answers import accepted, canceled, expired, filled, no_verdict, rejected, verdict
from tests.agents.builders import clock, confirm, decline, kill, minutes_of, pause, resume, rules, tweet

TEXTS = ("a great rally", "prices crash and plunge", "an upgrade and a win", "they hack and sue", "nothing new")
COMMANDS = ("tweet", "tweet", "tweet", "pause", "resume", "resume", "kill", "rules", "skip_clock")


def luck_of(ident: str, salt: object, n: int) -> int:
    """Return a number below n, derived from an id."""
    return hash_of(f"{ident}|{salt}") % n


def hash_of(text: str) -> int:
    """Return a hash of a text that is the same in every process."""
    total = 0
    for char in text:
        total = (total * 1_000_003 + ord(char)) % 2**61
    return total


class Outside:
    """Answers a desk's requests in later turns."""

    def __init__(self, desk: Desk) -> None:
        self._desk = desk
        self._turn = 0
        self._scheduled: list[tuple[int, Event]] = []
        self._resting: dict[str, OrderRequested] = {}
        self._unfilled: dict[str, Decimal] = {}
        self._positions: dict[str, Decimal] = {}

    def switch_to(self, desk: Desk) -> None:
        """Continue with a desk restored from the last one."""
        self._desk = desk

    def receive(self, events: Iterable[Event]) -> None:
        """Read the desk's events, and schedule answers to its requests."""
        for event in (one for each in events for one in (each.requests() if type(each) is QuestionAsked else [each])):
            luck = luck_of(event.id, "", 8)
            if isinstance(event, VerdictRequested):
                answer = no_verdict(event) if luck == 0 else self._verdict(event)
                if luck != 1:
                    self._schedule(1 + luck % 2, answer)
            elif isinstance(event, OrderRequested):
                self._unfilled[event.id] = event.quantity
                if luck == 0:
                    self._schedule(1, rejected(event))
                else:
                    self._schedule(1 + luck % 2, accepted(event))
                    self._resting[event.id] = event
            elif isinstance(event, CancelRequested):
                order = self._resting.pop(event.order, None)
                if order is not None and luck % 2:
                    self._fill(order, complete=True)
                self._schedule(
                    1, msgspec.structs.replace(canceled(order), id=f"canceled/{event.id}")
                ) if order else None
            elif isinstance(event, ConfirmationRequested) and luck != 0:
                answer_to = confirm if luck > 2 else decline
                self._schedule(1 + luck % 3, answer_to(0, event.id))

    def _schedule(self, turns: int, event: Event) -> None:
        self._scheduled.append((self._turn + turns, event))

    def _verdict(self, request: VerdictRequested) -> Event:
        luck = luck_of(request.question, self._turn, 5) + luck_of(request.id, "own", 2)
        [price] = [part.close for part in request.prompt if isinstance(part, PricePart)]
        action = ("BUY", "BUY", "SELL", "SELL", "HOLD", "SELL")[luck]
        stop = {"BUY": 0.98, "SELL": 1.02}.get(action)
        return verdict(
            request,
            action,
            confidence=(luck_of(request.id, "confidence", 5)) / 4,
            stop_price=price * stop if stop and luck % 2 else None,
            size_hint=0.5 if luck == 3 else None,
        )

    def _fill(self, order: OrderRequested, *, complete: bool) -> None:
        """Fill all or half of an order's remaining quantity; a reduce-only order only up to the open position."""
        key, left = order.instrument, self._unfilled[order.id]
        holding = self._desk.holdings[key]
        lot = holding.instrument.lot_size
        held = self._positions.get(key, Decimal(0))
        quantity = left if complete or left < 2 * lot else left / 2 // lot * lot
        if order.reduce_only:
            quantity = min(quantity, max(Decimal(0), held if order.side == "sell" else -held))
        if quantity:
            self._unfilled[order.id] = left - quantity
            self._positions[key] = held + (quantity if order.side == "buy" else -quantity)
            slip = Decimal("1.001") if order.side == "buy" else Decimal("0.999")
            price = (exact(holding.market.price) * slip).quantize(Decimal("1E-9"))
            fill = filled(order, str(price), quantity, fee=str(quantity / 1000), number=self._turn)
            self._schedule(1, fill)
            if luck_of(fill.id, "again", 4) == 0:
                self._schedule(2, fill)

    def turn(self, now: int, command: str) -> list[Event]:
        """Return the events journaled at this time: a clock tick, then a command, then the answers that are due."""
        self._turn += 1
        minutes = minutes_of(now)
        for order in list(self._resting.values()):
            self._update_order(order)
        events: list[Event] = [] if command == "skip_clock" else [clock(minutes)]
        luck = luck_of("command", self._turn, 5)
        if command == "tweet":
            events.append(
                tweet(minutes, f"{TEXTS[luck]} {self._turn % 3}", self._turn, ("BTC", "ETH", "WORLD")[luck % 3])
            )
        elif command == "rules":
            change = ({"order_pct": 5.0}, {"max_exposure_pct": 40.0}, {"typo": 1.0}, {"order_pct": 0.0})[luck % 4]
            events.append(rules(minutes, **change))
        elif command in ("pause", "resume", "kill"):
            events.append({"pause": pause, "resume": resume, "kill": kill}[command](minutes))
        answers = [event for turn, event in self._scheduled if turn <= self._turn]
        self._scheduled = [(turn, event) for turn, event in self._scheduled if turn > self._turn]
        return events + [msgspec.structs.replace(event, occurred_at=now, observed_at=now) for event in answers]

    def _update_order(self, order: OrderRequested) -> None:
        """Fill, expire or keep a working order, depending on its id and the turn."""
        luck = luck_of(order.id, self._turn, 12)
        resting = order.order_type != "market"
        if resting and luck > 1:
            return
        if luck == 2:
            self._schedule(1, expired(order))
            del self._resting[order.id]
            return
        self._fill(order, complete=luck % 2 == 0)
        if not self._unfilled[order.id]:
            del self._resting[order.id]
        elif order.reduce_only and not self._positions.get(order.instrument):
            self._schedule(1, canceled(order))
            del self._resting[order.id]
