"""Runs the risk checks and breakers in the file that `risk.code` names. They can only reduce or prevent entries.

Breakers are checked after fills, before entries and at equity marks. A function that fails halts the book's entries.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from decimal import localcontext
from math import ceil, isfinite
from typing import Any

from msgspec import Struct

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.policy.resumes import has_lifted_all
from quorum.agents.state.snapshot import NEVER
from quorum.display.formats import moment
from quorum.ledger.money import CONTEXT, exact
from quorum.ledger.order_states import SIGN
from quorum.market.calendar import weekday_of
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event, derived_id
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import BookResumed, ClockTicked
from quorum.schemas.events.decisions import BreakerReset
from quorum.schemas.events.targets import CheckRequested, EntryCap, EntryChecked, HaltRequested
from quorum.schemas.zones import DAY_S, HOUR_S
from quorum.series.checks import Account, Cap, Entry, Halt, checks_in
from quorum.strategies.host.errors import StrategyAnswerError, locate, printable
from quorum.strategies.host.wants import MAX_MINUTES

MAX_CHECKS = 32
"""Maximum number of functions in a risk file, so that an approval can list all their cuts."""


class Watched(Struct):
    """The saved state of the user's risk file: peak equity, equity at the day's start, and tripped breakers."""

    peak: float
    day_start: float
    day_end: int = 0
    halted: dict[str, int] = {}
    """Breakers that have tripped, each with the time from which it is checked again."""


class RiskFile:
    """Runs the pre-trade checks and circuit breakers that the user has written in a book's risk file."""

    def __init__(self, desk: Desk, code: Code, defined: Mapping[str, object]) -> None:
        """Take what the file defines. Raises BookError if it has nothing to check."""
        self._desk = desk
        self._functions = checks_in(defined)
        if not 1 <= len(self._functions) <= MAX_CHECKS:
            raise BookError(f"mark 1 to {MAX_CHECKS} functions with @risk_check or @breaker").in_file(code.file)
        self._file = code.file
        self.state = Watched(float(valuation.equity(desk)), float(valuation.equity(desk)))

    def continue_from(self, old: RiskFile) -> None:
        """Take over peak equity, the day's opening equity and tripped breakers from before a change of settings.

        Both equities are rescaled, so that cash paid in or out does not count as a gain or a loss.
        """
        was = old.state
        equity = float(valuation.equity(self._desk))
        paid = float(self._desk.book.cash - old._desk.book.cash)
        factor = equity / (equity - paid) if equity > paid else 1.0
        self.state = Watched(was.peak * factor, was.day_start * factor, was.day_end, dict(was.halted))

    def follow(self, record: Event, events: Sequence[Event]) -> Iterator[Event]:
        """Run the user's checks and breakers that an input calls for, and yield their results. Errors propagate."""
        if type(record) is BookResumed and has_lifted_all(record, events):
            self.state.halted.clear()

            # Losses count from the present equity only if one of the file's breakers has been reset.
            if any(type(event) is BreakerReset and event.rule == "custom" for event in events):
                self.state.peak = float(valuation.equity(self._desk))
                self.state.day_start = self.state.peak

        # Ahead of a backlog of prices, the account would show the present positions at older prices.
        if self._desk.breakers.watermark:
            yield from (self._check(each) for each in events if isinstance(each, CheckRequested))
            return

        # A day ends once its late bars are in.
        if type(record) is ClockTicked and self._desk.now >= self.state.day_end and not self._desk.bars_due_at:
            if self.state.day_end:
                yield from self._call_breakers(self.state.day_end - NS_PER_S)  # with the day's last bar
            self.state.day_end = self._desk.day_end()
            self.state.day_start = float(valuation.equity(self._desk))

        if any(type(each) in (EquityMarked, PositionChanged, CheckRequested) for each in events):
            yield from self._call_breakers(self._desk.now)
        yield from (self._check(each) for each in events if isinstance(each, CheckRequested))

    def _named(self, role: str) -> list[tuple[str, Callable[..., object]]]:
        """Return the name and the function of each `risk_check` or each `breaker` in the file."""
        return [(printable(each.function.__name__), each.function) for each in self._functions if each.role == role]

    def _call[T](self, function: Callable[..., object], checked: Callable[[object], T], *arguments: object) -> T:
        """Call a user's function and validate its answer with `checked`. An error gets the file's name and the time."""
        try:
            return checked(function(*arguments))
        except (Exception, SystemExit) as error:
            locate(error, self._file, f"in {function.__name__} at {moment(self._desk.now)} UTC")
            raise

    def _account(self, now: int) -> Account:
        """Return the account as the user's functions see it at `now`, and update the peak equity."""
        desk = self._desk
        time = now // NS_PER_S
        with localcontext(CONTEXT):
            equity = float(valuation.equity(desk))
            cash = float(valuation.cash(desk))
            positions = {}
            for name, each in sorted(desk.instruments.items()):
                if (
                    each.market.price and each.spec.is_member(desk.now)
                ) or name in desk.active_instruments:  # no future member
                    quantity = each.position_with_entries(1) - each.position_with_entries(-1)
                    positions[name] = float(quantity * abs(valuation.unit_value(desk, each, exact(each.market.price))))

        day_start = self.state.day_start if now < self.state.day_end else equity
        self.state.peak = max(self.state.peak, equity)
        clock = float(time), time % DAY_S / HOUR_S, weekday_of(time // DAY_S)
        return Account(equity, cash, positions, self.state.peak, day_start, *clock)

    def _check(self, request: CheckRequested) -> EntryChecked:
        """Run each of the user's risk checks on a proposed entry, and return the caps that they put on its notional."""
        entry = Entry(request.key, float(SIGN[request.side]), request.price, request.notional, request.stop_price)
        account = self._account(self._desk.now)
        caps = []
        for name, function in self._named("risk_check"):
            if cap := self._call(function, _cap, entry, _copy(account)):
                caps.append(EntryCap(check=name, notional=float(max(cap.notional, 0)), reason=printable(cap.reason)))
        return self._answer(EntryChecked, request.id, request.key, request=request.id, caps=tuple(caps))

    def _call_breakers(self, now: int) -> Iterator[HaltRequested]:
        """Call the user's breakers as of `now`, and yield a request to halt for each one that trips.

        `now` may be the last second of a day that is over. A halt that would already have ended then trips nothing.
        """
        desk = self._desk
        account = self._account(now)
        for name, function in self._named("breaker"):
            if now >= self.state.halted.get(name, 0) and (halt := self._call(function, _halt, _copy(account))):
                until = now + ceil(halt.minutes * NS_PER_MIN) if halt.minutes else NEVER
                if now == desk.now or until >= desk.now + NS_PER_S:
                    self.state.halted[name] = until
                    reason = printable(f"{name}: {halt.reason}")
                    yield self._answer(
                        HaltRequested, name, desk.book.name, reason=reason, until=0 if until == NEVER else until
                    )

    def _answer[E: Event](self, kind: type[E], about: str, key: str, **fields: Any) -> E:
        """Build an event of the risk file. Its id comes from `about` and the desk's `seq`, so it is repeatable."""
        book = self._desk.book.name
        now = self._desk.now
        id = derived_id(about, f"{book}/risk file", self._desk.seq)
        return kind(id=id, key=key, book=book, occurred_at=now, observed_at=now, **fields)


def _copy(account: Account) -> Account:
    """Return an account that a function may change without misleading the next."""
    return account._replace(positions=defaultdict(float, account.positions))


def _cap(answer: object) -> Cap | None:
    """Return a risk check's answer. Raises StrategyAnswerError if it is invalid."""
    match answer:
        case None:
            return None
        case Cap(int() | float() as notional, str()) if isfinite(notional):
            return answer
    raise StrategyAnswerError(
        f"it returned {answer!r:.100}; return None, or Cap(notional, reason) with a finite number"
    )


def _halt(answer: object) -> Halt | None:
    """Return a breaker's answer. Raises StrategyAnswerError if it is invalid."""
    match answer:
        case None:
            return None
        case Halt(str(), minutes) if minutes is None or 0 < minutes <= MAX_MINUTES:
            return answer
    raise StrategyAnswerError(
        f"it returned {answer!r:.100}; return None, or Halt(reason, minutes) with minutes above 0"
    )
