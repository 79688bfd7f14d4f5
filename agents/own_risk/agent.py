"""Runs the risk checks and breakers in the file that `risk.code` names. They can only reduce or prevent entries.

Breakers are checked after fills, before entries, and at clock ticks that this agent asks for. No scan skips these
events, so a replay checks at the same moments as a live book. A function that fails halts the book's entries.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from math import ceil, isfinite

from quorum.agents.agent import NEVER, Agent, Handler, State
from quorum.agents.breakers import Breakers
from quorum.agents.orders import Orders
from quorum.agents.own_risk.define import Account, Cap, Entry, Halt, checks_in
from quorum.agents.own_rule import printable
from quorum.agents.portfolio import Portfolio
from quorum.agents.rules.money import COST_STEP, exact, floor_to_step, multiply, subtract
from quorum.agents.rules.sizing import Bound, Denial, Sizing, entry_price
from quorum.agents.series.evaluate import MAX_MINUTES, AnswerError, Runtime, described, hour_of, weekday_of
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import BookResumed, ClockTicked, TradeConfirmed
from quorum.schemas.events.decisions import TradeProposed, TradeRejected
from quorum.schemas.events.operations import AlertRaised

MAX_CHECKS = 32
"""Maximum number of functions in a file, so that an approval can list all their cuts."""
MAX_CAP = 1e18


class OwnRiskState(State, kw_only=True):
    """`due` is the time of the next equity mark or midnight."""

    peak: float = 0.0
    day: int = 0
    day_start: float = 0.0
    halted: dict[str, int]
    """Breakers that have tripped or failed, each with the time from which it is checked again."""


class OwnRisk(Agent[OwnRiskState]):
    """Caps entries for the risk agent, and trips the breaker `custom`."""

    name = "own_risk"

    def __init__(
        self, book: Book, code: Code, runtime: Runtime, portfolio: Portfolio, orders: Orders, breakers: Breakers
    ) -> None:
        """Load the file. Raises BookError if it may not run, or defines nothing to check."""
        super().__init__(book, OwnRiskState(halted={}))
        self._file, self._portfolio, self._orders, self._breakers = code.file, portfolio, orders, breakers
        checks = checks_in(runtime.load(code))
        if not 1 <= len(checks) <= MAX_CHECKS:
            raise BookError(f"{code.file}: mark 1 to {MAX_CHECKS} functions with @risk_check or @breaker")
        self._rules, self._halts = (
            [(printable(each.function.__name__), each.function) for each in checks if each.role == role]
            for role in ("risk_check", "breaker")
        )

    def handlers(self) -> Mapping[type[Event], Handler]:
        """Return handlers for the moments of a check, for a failed risk check, and for the operator's reset."""
        return {
            ClockTicked: self.on_clock_ticked,
            PositionChanged: self.check,
            TradeProposed: self.on_trade_proposed,
            TradeConfirmed: self.check,
            TradeRejected: self.on_trade_rejected,
            BookResumed: self.on_book_resumed,
        }

    def adapt(self, before: Book) -> None:
        """Keep losses the same in percent when cash is paid in or out. The portfolio books the payment later."""
        state, equity = self.state, float(self._portfolio.equity())
        factor = 1.0 + float(subtract(self.book.cash, before.cash)) / equity if equity > 0.0 else 1.0
        state.peak, state.day_start, state.due = state.peak * factor, state.day_start * factor, NEVER

    def _account(self, now: int) -> Account:
        """Return the account, and note its peak and the start of its day."""
        state, portfolio, open_on = self.state, self._portfolio, self._orders.open_on
        equity, time = float(portfolio.equity()), float(now // NS_PER_S)
        state.peak = max(state.peak, equity)
        if state.day != now // NS_PER_DAY:
            state.day, state.day_start = now // NS_PER_DAY, equity
        positions = {
            key: float(multiply(subtract(open_on(k, 1), open_on(k, -1)), portfolio.unit(k)))
            for key, k in sorted(self.index_of.items())
        }
        clock = time, hour_of(time), int(weekday_of(time))
        return Account(equity, portfolio.cash_float, positions, state.peak, state.day_start, *clock)

    # Risk checks

    def bounds(self, now: int, sizing: Sizing, notional: Decimal) -> list[Bound] | Denial:
        """Return the caps of the risk checks on an entry of this notional, or the first refusal."""
        entry, account, bounds = self._entry(sizing, notional), self._account(now), []
        for name, function in self._rules:
            try:
                cap = _cap(function(entry, _copy(account)))
            except Exception as error:  # noqa: BLE001 - whatever a user's function raises
                return Denial("risk rule failed", name, value=printable(described(error)))
            if cap is not None:
                if cap.notional <= 0.0:
                    return Denial("risk rule", name, value=printable(cap.reason))
                most = floor_to_step(exact(min(float(cap.notional), MAX_CAP)), COST_STEP)
                bounds.append(Bound(name, most, most, printable(cap.reason)))
        return bounds

    def _entry(self, sizing: Sizing, notional: Decimal) -> Entry:
        side = 1 if sizing.side == "buy" else -1
        price = entry_price(float(sizing.price), float(sizing.limit_price) if sizing.limit_price else None, side)
        stop = float(sizing.stop_price) if sizing.stop_price else None
        if stop is None and sizing.stop_distance:
            stop = price - side * float(sizing.stop_distance)
        return Entry(self.book.instruments[sizing.index].id, float(side), price, float(notional), stop)

    def on_trade_rejected(self, event: TradeRejected) -> Iterable[Event]:
        """Halt the book if a risk check has failed."""
        return self._fail(event, event.limit, event.value) if event.reason == "risk rule failed" else ()

    def _fail(self, cause: Event, name: str, error: str) -> list[Event]:
        reason = printable(f"{self._file}: {name}: {error}")
        text = f"{reason}. Nothing is opened until you apply a corrected file and resume the book; exits still work"
        tripped = self._breakers.trip_custom(cause, "custom_failed", reason, 0)
        return [self.emit(AlertRaised, cause, severity="critical", text=text), tripped]

    # Breakers

    def on_clock_ticked(self, event: ClockTicked) -> Iterable[Event]:
        """Check at the first tick, at each equity mark and at midnight."""
        state, now = self.state, event.observed_at
        if now < state.due < NEVER:
            return ()
        state.due = min((now // every + 1) * every for every in (self._portfolio.every, NS_PER_DAY))
        return self.check(event)

    def on_trade_proposed(self, event: TradeProposed) -> Iterable[Event]:
        """Check before the risk agent sizes an entry. An unconfirmed request must not trip a breaker."""
        return () if event.target == "flat" or event.needs_confirmation else self.check(event)

    def check(self, event: Event) -> Iterator[Event]:
        """Call every breaker that is not open."""
        halted, now = self.state.halted, event.observed_at
        account = self._account(now)
        for name, function in self._halts:
            try:
                halt = None if now < halted.get(name, 0) else _halt(function(_copy(account)))
            except Exception as error:  # noqa: BLE001 - whatever a user's function raises
                halted[name] = NEVER
                yield from self._fail(event, name, described(error))
                continue
            if halt is not None:
                until = now + ceil(halt.minutes * NS_PER_MIN) if halt.minutes else 0
                halted[name] = until or NEVER
                yield self._breakers.trip_custom(event, "custom", printable(f"{name}: {halt.reason}"), until)

    def on_book_resumed(self, event: BookResumed) -> Iterable[Event]:
        """Check all breakers again, and measure the peak and the day from here on."""
        self.state.halted.clear()
        self.state.peak = self.state.day_start = float(self._portfolio.equity())
        return ()


def _copy(account: Account) -> Account:
    """Return an account that a function may change without misleading the next."""
    return account._replace(positions=dict(account.positions))


def _cap(answer: object) -> Cap | None:
    """Return a risk check's answer. Raises AnswerError if it is invalid."""
    match answer:
        case None:
            return None
        case Cap(int() | float() as notional, str()) if isfinite(notional):
            return answer
    raise AnswerError(f"it returned {answer!r:.100}; return None, or Cap(notional, reason) with a finite number")


def _halt(answer: object) -> Halt | None:
    """Return a breaker's answer. Raises AnswerError if it is invalid."""
    match answer:
        case None:
            return None
        case Halt(str(), minutes) if minutes is None or 0 < minutes <= MAX_MINUTES:
            return answer
    raise AnswerError(f"it returned {answer!r:.100}; return None, or Halt(reason, minutes) with minutes above 0")
