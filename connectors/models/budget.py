"""Spending caps for model calls. The worst-case cost of a call is reserved before it is made, so no cap is ever
exceeded.

Amounts are exact. The actual cost replaces the worst case once it is known; a call whose outcome is unknown costs its
worst case. A call counts toward the UTC hour and day in which it began.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import Literal, NamedTuple, Protocol

from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.voters import BudgetSettings, Caps
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.verdicts import NOTHING, ModelCallEnded, ModelCallStarted

NS_PER_HOUR = 60 * NS_PER_MIN
ALERT_SHARE = Decimal("0.8")
ALL = ""
"""Used instead of a model's name for all models together."""
PAST_WINDOWS = 2
"""Number of past hours, and of past days, that are retained so that open calls can still be settled."""
Span = Literal["call", "hour", "day", "run"]


class OverBudgetError(QuorumError):
    """A call could exceed a cap and is not made. The message names the cap."""


class Hold(NamedTuple):
    """Money reserved for a call in progress."""

    number: int
    model: str
    worst_usd: Decimal
    at: int


class Budget(Protocol):
    """Limits what voters may spend on model calls."""

    def reserve(self, model: str, worst_usd: Decimal, at: int) -> Hold:
        """Reserve the worst-case cost of a call begun at `at` (ns). Raises OverBudgetError, which names the cap."""

    def settle(self, hold: Hold, actual_usd: Decimal) -> None:
        """Replace the reserved cost of a call by its actual cost."""


class CapAlert(NamedTuple):
    """A cap that is 80 % spent, or that has stopped a call."""

    model: str
    """Model's name; empty for the cap on all models together."""
    span: Span
    cap_usd: Decimal
    spent_usd: Decimal
    """Cost of completed calls in this span."""
    reached: bool
    """True if calls are refused because of the cap; False if 80 % of it is spent."""
    at: int

    @property
    def text(self) -> str:
        """The alert in one sentence."""
        what = f"the budget of {_cap_name(self.model, self.span)} ({_usd(self.cap_usd)})"
        if self.span == "call":
            return f"{what} stopped a call"
        if self.reached:
            return f"{what} is used up: {_usd(self.spent_usd)} spent, and further calls are refused"
        return f"{what} is more than 80 % used: {_usd(self.spent_usd)} spent"


class CapSpent(NamedTuple):
    """How much of a cap is spent."""

    model: str
    """Model's name; empty for the cap on all models together."""
    span: Span
    cap_usd: Decimal
    spent_usd: Decimal
    """Completed calls at their actual cost plus open calls at their worst case."""


class _Account:
    """One cap over one span, for one model or for all."""

    def __init__(self, model: str, span: Span, cap: Decimal) -> None:
        self.model, self.span, self.cap = model, span, cap
        self.spent, self.reserved = NOTHING, NOTHING
        self._alerted_near = self._alerted_reached = False

    def refusal(self, worst: Decimal) -> str:
        """Return why a call exceeds the cap, or an empty string if it does not."""
        if self.spent + self.reserved + worst <= self.cap:
            return ""
        name = _cap_name(self.model, self.span)
        if self.span == "call":
            return f"the call may cost {_usd(worst)}, and the budget of {name} is {_usd(self.cap)}"
        open_calls = f" and {_usd(self.reserved)} under way" if self.reserved else ""
        return (
            f"the call may cost {_usd(worst)}, and of the budget of {name}, {_usd(self.cap)}, {_usd(self.spent)} are"
            f" spent{open_calls}"
        )

    def alerts(self, at: int, *, refused: bool = False) -> Iterator[CapAlert]:
        """Yield the alerts that are due and have not been raised before."""
        is_near = self.span != "call" and self.spent >= self.cap * ALERT_SHARE and self.spent > 0
        reached = refused or (self.span != "call" and self.spent >= self.cap and self.spent > 0)
        if is_near and not self._alerted_near:
            self._alerted_near = True
            yield CapAlert(self.model, self.span, self.cap, self.spent, reached=False, at=at)
        if reached and not self._alerted_reached:
            self._alerted_reached = True
            yield CapAlert(self.model, self.span, self.cap, self.spent, reached=True, at=at)


class CappedBudget:
    """Budget that enforces the caps of a book. Thread-safe."""

    def __init__(self, budget: BudgetSettings, alert: Callable[[CapAlert], None] = lambda _: None) -> None:
        """`alert` is called once per cap and span when 80 % is spent, and once when the cap is reached.

        It runs in the thread that caused the alert, without a lock held.
        """
        self._budget, self._alert = budget, alert
        self._lock = threading.Lock()
        self._accounts: dict[tuple[str, Span, int], _Account] = {}
        self._open: dict[int, tuple[Hold, bool]] = {}
        self._number = 0
        self._logged_calls: dict[str, Hold | None] = {}
        self._spent: dict[str, Decimal] = {}
        self._newest: dict[Span, int] = {}

    def reserve(self, model: str, worst_usd: Decimal, at: int) -> Hold:
        """Reserve the worst-case cost of a call that begins at `at`. Raises OverBudgetError, which names the cap."""
        _check(worst_usd)
        with self._lock:
            accounts = self._accounts_of(model, at, in_run=True)
            exceeded = next((each for each in accounts if each.refusal(worst_usd)), None)
            if exceeded is None:
                hold = self._add_hold(model, worst_usd, at, in_run=True)
            else:
                reason, alerts = exceeded.refusal(worst_usd), list(exceeded.alerts(at, refused=True))
        if exceeded is None:
            return hold
        self._send_alerts(alerts)
        raise OverBudgetError(reason)

    def settle(self, hold: Hold, actual_usd: Decimal) -> None:
        """Replace the reserved cost of a call by its actual cost. Raises ValueError if the hold has already been
        settled.
        """
        _check(actual_usd)
        with self._lock:
            alerts = self._settle(hold, actual_usd)
        self._send_alerts(alerts)

    def apply(self, event: ModelCallStarted | ModelCallEnded, *, in_run: bool = False) -> None:
        """Add the spending of an earlier process, event by event in log order. Duplicates are ignored.

        A call counts toward the caps of the hour and day in which it began and, with `in_run`, toward those of the run.
        It costs its worst case until its end event is processed.
        """
        with self._lock:
            alerts: list[CapAlert] = []
            if isinstance(event, ModelCallStarted):
                if event.id not in self._logged_calls:
                    self._logged_calls[event.id] = self._add_hold(
                        event.model, event.worst_cost_usd, event.observed_at, in_run=in_run
                    )
            elif event.cause not in self._logged_calls:  # its start event is no longer in the log
                self._logged_calls[event.cause] = None
                hold = self._add_hold(event.model, event.cost_usd, event.observed_at, in_run=in_run)
                alerts = self._settle(hold, event.cost_usd)
            elif (open_hold := self._logged_calls[event.cause]) is not None:
                self._logged_calls[event.cause] = None
                alerts = self._settle(open_hold, event.cost_usd)
        self._send_alerts(alerts)

    def spent(self, model: str = ALL) -> Decimal:
        """Return the spending of one model or of all: completed calls at their cost, open ones at their worst case.

        Spending added by `apply` without `in_run` is not included.
        """
        with self._lock:
            if model:
                return self._spent.get(model, NOTHING)
            return sum(self._spent.values(), NOTHING)

    def caps(self, at: int) -> list[CapSpent]:
        """Return how much of each cap is spent, for the run and for the hour and day of `at`."""
        with self._lock:
            return [
                CapSpent(model, account.span, account.cap, account.spent + account.reserved)
                for model in (ALL, *self._budget.models)
                for account in self._accounts_of(model, at, in_run=True)
                if account.model == model and account.span != "call"
            ]

    def _add_hold(self, model: str, worst: Decimal, at: int, *, in_run: bool) -> Hold:
        self._number += 1
        hold = Hold(self._number, model, worst, at)
        self._open[hold.number] = hold, in_run
        for account in self._accounts_of(model, at, in_run=in_run):
            if account.span != "call":
                account.reserved += worst
        if in_run:
            self._spent[model] = self._spent.get(model, NOTHING) + worst
        return hold

    def _settle(self, hold: Hold, actual: Decimal) -> list[CapAlert]:
        open_hold = self._open.get(hold.number)
        if open_hold is None or open_hold[0] != hold:
            raise ValueError(f"hold {hold.number} of model {hold.model!r} was settled before, or is of another budget")
        del self._open[hold.number]
        in_run = open_hold[1]
        if in_run:
            self._spent[hold.model] += actual - hold.worst_usd
        alerts: list[CapAlert] = []
        for account in self._accounts_of(hold.model, hold.at, in_run=in_run):
            if account.span != "call":
                account.reserved -= hold.worst_usd
                account.spent += actual
                alerts += account.alerts(hold.at)
        return alerts

    def _accounts_of(self, model: str, at: int, *, in_run: bool) -> list[_Account]:
        """Return the accounts that a call of `model` at `at` draws on, creating missing ones."""
        caps: list[tuple[str, Caps]] = [(ALL, self._budget)]
        if model in self._budget.models:
            caps.append((model, self._budget.models[model]))
        accounts = []
        for name, cap in caps:
            limits: tuple[tuple[Span, Decimal | None, int], ...] = (
                ("call", cap.per_call_usd, 0),
                ("hour", cap.per_hour_usd, at // NS_PER_HOUR),
                ("day", cap.per_day_usd, at // NS_PER_DAY),
                ("run", cap.per_run_usd if in_run else None, 0),
            )
            accounts += [
                self._account(name, span, cap_usd, window) for span, cap_usd, window in limits if cap_usd is not None
            ]
        return accounts

    def _account(self, model: str, span: Span, cap: Decimal, window: int) -> _Account:
        key = model, span, window
        account = self._accounts.get(key)
        if account is None:
            account = self._accounts[key] = _Account(model, span, cap)
            if window > self._newest.get(span, 0):
                self._newest[span] = window
                self._forget(span, window - PAST_WINDOWS)
        return account

    def _forget(self, span: Span, before: int) -> None:
        """Drop old windows, except those in which a call is still open."""
        ns = NS_PER_HOUR if span == "hour" else NS_PER_DAY
        open_windows = {hold.at // ns for hold, _ in self._open.values()}
        for key in [key for key in self._accounts if key[1] == span and key[2] < before]:
            if key[2] not in open_windows:
                del self._accounts[key]

    def _send_alerts(self, alerts: list[CapAlert]) -> None:
        for alert in alerts:
            self._alert(alert)


def _check(amount: Decimal) -> None:
    if not amount.is_finite() or amount < 0:
        raise ValueError(f"{amount} is not a valid cost of a call")


def _cap_name(model: str, span: Span) -> str:
    scope = f"model {model!r}" if model else "all models"
    return f"{scope} per {span}"


def _usd(amount: Decimal) -> str:
    """Format an amount without exponent or trailing zeros."""
    text = f"{amount:f}"
    return f"${text.rstrip('0').rstrip('.') if '.' in text else text}"
