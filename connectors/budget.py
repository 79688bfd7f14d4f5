"""The gate through which models, searches of documents and feeds are paid.

The worst-case cost of a call is reserved before it is made, so no cap is ever exceeded. A call that the user has not
agreed to pay for must also fit into the command's allowance.

Amounts are exact. The actual cost replaces the worst case once it is known; a call whose outcome is unknown costs its
worst case. A call counts toward the UTC hour and day in which it began.
"""

import threading
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import product
from typing import Literal, NamedTuple, Protocol

from quorum.connectors.daily_bill import DailyBill
from quorum.display.output import dollars
from quorum.runtime.allowance import COMMAND, NEEDS_CONSENT, THREE_WAYS, Allowance
from quorum.schemas.alerts.catalog import Alert, Problem
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.verdicts import NOTHING, ModelCallEnded, ModelCallStarted

_WINDOWS_NS: dict[Span, int] = {"call": 0, "hour": NS_PER_HOUR, "day": NS_PER_DAY, "run": 0}
"""Time after which a cap starts anew; 0 if it never does."""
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

    def overruns(self, parameters_sha256: str) -> Sequence[ModelCallEnded]:
        """Return the logged calls that cost more than was reserved for them, of the model settings with this digest."""


class CapAlert(NamedTuple):
    """An alert that a spending cap is 80 % used up, or has stopped a model call."""

    model: str
    """Model's name; empty for the cap on all models together."""
    span: Span
    cap_usd: Decimal
    spent_usd: Decimal
    """Cost of completed calls in this span."""
    reached: bool
    """True if calls are refused because of the cap; False if 80 % of it is spent."""
    at: int
    lacks_consent: bool = False
    """True if the model is refused because the user has neither written a cap for it nor said yes."""

    def coded(self) -> Alert:
        """Return the alert for the operators."""
        if self.lacks_consent:
            return Alert("budget_unstated", model=self.model)
        if self.span == "call":
            code = "budget_stopped_call"
        else:
            code = "budget_used_up" if self.reached else "budget_nearly_used"
        scope = Problem("one_model", model=self.model) if self.model else Problem("all_models")
        return Alert(
            code, scope=scope, span=self.span, cap_usd=self.cap_usd.normalize(), spent_usd=self.spent_usd.normalize()
        )


class CapSpent(NamedTuple):
    """How much of a cap is spent."""

    model: str
    """Model's name; empty for the cap on all models together."""
    span: Span
    cap_usd: Decimal
    spent_usd: Decimal
    """Completed calls at their actual cost plus open calls at their worst case."""


@dataclass
class _Account:
    """One cap over one span, for one model or for all. Nothing is ever charged to a cap per call."""

    model: str
    span: Span
    cap: Decimal
    spent: Decimal = NOTHING
    reserved: Decimal = NOTHING
    elsewhere: Decimal = NOTHING
    """What this machine's bill has on top of both, from other folders and processes."""
    alerted: set[bool] = field(default_factory=set)
    """`CapAlert.reached` of the alerts so far."""

    @property
    def used(self) -> Decimal:
        """All that counts toward the cap."""
        return self.spent + self.reserved + self.elsewhere

    def refusal(self, worst: Decimal) -> str:
        """Return why a call exceeds the cap, or an empty string if it does not."""
        if self.used + worst <= self.cap:
            return ""
        name = _cap_name(self.model, self.span)
        if self.span == "call":
            return f"the call may cost {dollars(worst)}, and the budget of {name} is {dollars(self.cap)}"
        open_calls = f" and {dollars(self.reserved)} under way" if self.reserved else ""
        others = f", {dollars(self.elsewhere)} of them by other commands" if self.elsewhere else ""
        return (
            f"the call may cost {dollars(worst)}, and of the budget of {name}, {dollars(self.cap)},"
            f" {dollars(self.spent + self.elsewhere)} are spent{others}{open_calls}"
        )

    def alerts(self, at: int, *, refused: bool = False) -> Iterator[CapAlert]:
        """Yield the alerts that are due and have not been raised before."""
        spent = self.spent + self.elsewhere
        for reached, share in ((False, ALERT_SHARE), (True, 1)):
            is_due = (reached and refused) or (spent > 0 and spent >= self.cap * share)
            if is_due and reached not in self.alerted:
                self.alerted.add(reached)
                yield CapAlert(self.model, self.span, self.cap, spent, reached, at)


class CappedBudget:
    """Budget that enforces the caps of a book. Thread-safe."""

    def __init__(
        self,
        budget: BudgetSettings,
        alert: Callable[[CapAlert], None] = lambda _: None,
        allowance: Allowance = COMMAND,
        agreed: Collection[str] = (),
        *,
        payer: str = "",
    ) -> None:
        """`alert` is called once per cap and span when 80 % is spent, and once when the cap is reached.

        It runs in the thread that caused the alert, without a lock held. `allowance` pays for the models that no cap of
        the user's covers, unless they are among the `agreed`. All budgets of one `payer` on this machine, such as a
        book's name, share the caps per hour and day.
        """
        self._budget = budget
        self._alert = alert
        self._allowance = allowance
        self._agreed = agreed
        self._bill = DailyBill(payer) if payer else None
        self._on_bill: set[Hold] = set()
        self._on_allowance: set[Hold] = set()
        self._refused_on_day: dict[str, int] = {}
        self._lock = threading.Lock()
        self._accounts: dict[tuple[str, Span, int], _Account] = {}
        self._open: dict[Hold, tuple[list[_Account], bool]] = {}
        """The accounts that each open call is charged to, and whether it counts toward the run."""
        self._number = 0
        self._logged_calls: dict[str, Hold | None] = {}
        self._spent: dict[str, Decimal] = {}
        self._parameters: dict[str, str] = {}
        """Digest of the parameters of each logged call that is still open."""
        self._overruns: dict[str, list[ModelCallEnded]] = {}

    def overruns(self, parameters_sha256: str) -> Sequence[ModelCallEnded]:
        """Return the calls passed to `apply` that had this digest of model settings and cost more than was reserved."""
        with self._lock:
            return tuple(self._overruns.get(parameters_sha256, ()))

    def reserve(self, model: str, worst_usd: Decimal, at: int) -> Hold:
        """Reserve the worst-case cost of a call that begins at `at`. Raises OverBudgetError, which names the cap."""
        _check(worst_usd)
        with self._lock, self._with_bill(model, at):
            for account in self._accounts_of(model, at, in_run=True):
                if reason := account.refusal(worst_usd):
                    error = OverBudgetError(reason, model=model)
                    alerts = list(account.alerts(at, refused=True))
                    break
            else:
                has_consent = model in self._agreed or self._budget.covers(model)
                if has_consent or self._allowance.take(worst_usd):
                    hold = self._add_own_hold(model, worst_usd, at)
                    if not has_consent:
                        self._on_allowance.add(hold)
                    return hold
                error = OverBudgetError(f"{NEEDS_CONSENT}: {THREE_WAYS}", code="needs_consent", model=model)
                alerts = list(self._consent_alerts(model, at))
        self._send_alerts(alerts)
        raise error

    def settle(self, hold: Hold, actual_usd: Decimal) -> None:
        """Replace the reserved cost of a call by its actual cost. Raises ValueError if that was done before."""
        _check(actual_usd)
        with self._lock:
            alerts = self._settle(hold, actual_usd)
        self._send_alerts(alerts)

    def charge(self, model: str, usd: Decimal, at: int) -> None:
        """Count a cost that could not be reserved, because the service decides how much it sends."""
        _check(usd)
        with self._lock:
            with self._with_bill(model, at):
                hold = self._add_own_hold(model, usd, at)
            alerts = self._settle(hold, usd)
        self._send_alerts(alerts)

    def take_over(self, started: ModelCallStarted) -> None:
        """Let the end of an earlier process's call, which `apply` will get, also correct this machine's bill."""
        with self._lock:
            if hold := self._logged_calls.get(started.id):
                self._on_bill.add(hold)

    def attach(self, hold: Hold, started: ModelCallStarted) -> None:
        """Keep a call's reservation until `apply` gets the end of the call, as for one of an earlier process."""
        with self._lock:
            self._parameters[started.id] = started.parameters_sha256
            self._logged_calls[started.id] = hold

    def apply(self, event: ModelCallStarted | ModelCallEnded, *, in_run: bool = False) -> None:
        """Add the spending of an earlier process, event by event in log order. Duplicates are ignored.

        A call counts toward the caps of the hour and day in which it began and, with `in_run`, toward those of the run.
        It costs its worst case until its end event is processed.
        """
        with self._lock:
            alerts: list[CapAlert] = []
            if isinstance(event, ModelCallStarted):
                if event.id not in self._logged_calls:
                    self._parameters[event.id] = event.parameters_sha256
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
                parameters = self._parameters.pop(event.cause)
                if event.cost_usd > open_hold.worst_usd:
                    self._overruns.setdefault(parameters, []).append(event)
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
        """Return how much of each cap is spent, for the run and for the hour and day of `at`.

        What other processes have spent is as of the last call.
        """
        with self._lock:
            return [
                CapSpent(model, account.span, account.cap, account.used)
                for model in (ALL, *self._budget.models)
                for account in self._accounts_of(model, at, in_run=True)
                if account.model == model and account.span != "call"
            ]

    def spent_today(self, at: int) -> Decimal:
        """Return what counts toward the daily cap on all models, on the day of `at`; 0 if there is no such cap."""
        with self._lock, self._with_bill(ALL, at):
            accounts = self._accounts_of(ALL, at, in_run=False)
            return sum((account.used for account in accounts if account.span == "day"), NOTHING)

    @contextmanager
    def _with_bill(self, model: str, at: int) -> Iterator[None]:
        """Add other processes' spending to the accounts that a call draws on, and let none spend during the block."""
        if self._bill is None:
            yield
            return
        with self._bill.locked(at):
            for account in self._accounts_of(model, at, in_run=False):
                if account.span != "call":
                    billed = self._bill.spent(account.model, at // NS_PER_HOUR if account.span == "hour" else None)
                    account.elsewhere = max(billed - account.spent - account.reserved, NOTHING)
            yield

    def _add_own_hold(self, model: str, worst: Decimal, at: int) -> Hold:
        """Add the hold of a call that this process makes. The caller has locked the bill."""
        hold = self._add_hold(model, worst, at, in_run=True)
        if self._bill and worst:
            self._bill.append(model, at, worst)
            self._on_bill.add(hold)
        return hold

    def _consent_alerts(self, model: str, at: int) -> Iterator[CapAlert]:
        """Yield an alert for the first call of a model in a day that lacks consent."""
        if self._refused_on_day.get(model) != at // NS_PER_DAY:
            self._refused_on_day[model] = at // NS_PER_DAY
            yield CapAlert(model, "day", NOTHING, NOTHING, reached=True, at=at, lacks_consent=True)

    def _add_hold(self, model: str, worst: Decimal, at: int, *, in_run: bool) -> Hold:
        self._number += 1
        hold = Hold(self._number, model, worst, at)
        accounts = [account for account in self._accounts_of(model, at, in_run=in_run) if account.span != "call"]
        self._open[hold] = accounts, in_run
        for account in accounts:
            account.reserved += worst
        if in_run:
            self._spent[model] = self._spent.get(model, NOTHING) + worst
        return hold

    def _settle(self, hold: Hold, actual: Decimal) -> list[CapAlert]:
        if hold not in self._open:
            raise ValueError(f"hold {hold.number} of model {hold.model!r} was settled before, or is of another budget")
        accounts, in_run = self._open.pop(hold)
        if self._bill and hold in self._on_bill:
            self._on_bill.remove(hold)
            with self._bill.locked(hold.at):
                self._bill.append(hold.model, hold.at, hold.worst_usd, actual)
        if hold in self._on_allowance:
            self._on_allowance.remove(hold)
            self._allowance.settle(hold.worst_usd, actual)
        if in_run:
            self._spent[hold.model] += actual - hold.worst_usd
        for account in accounts:
            account.reserved -= hold.worst_usd
            account.spent += actual
        return [alert for account in accounts for alert in account.alerts(hold.at)]

    def _accounts_of(self, model: str, at: int, *, in_run: bool) -> Iterator[_Account]:
        """Yield the accounts that a call of `model` at `at` draws on, creating missing ones."""
        own = {model: self._budget.models[model]} if model in self._budget.models else {}
        for (name, caps), (span, length_ns) in product({ALL: self._budget, **own}.items(), _WINDOWS_NS.items()):
            cap = getattr(caps, f"per_{span}_usd")
            window = at // length_ns if length_ns else 0
            if cap is not None and (in_run or span != "run"):
                if (name, span, window) not in self._accounts:
                    self._forget(span, window - PAST_WINDOWS)
                    self._accounts[name, span, window] = _Account(name, span, cap)
                yield self._accounts[name, span, window]

    def _forget(self, span: Span, before: int) -> None:
        """Drop old windows, except those in which a call is still open."""
        kept = self._accounts.items()
        self._accounts = {key: each for key, each in kept if key[1] != span or key[2] >= before or each.reserved}

    def _send_alerts(self, alerts: list[CapAlert]) -> None:
        for alert in alerts:
            self._alert(alert)


def _check(amount: Decimal) -> None:
    if not amount.is_finite() or amount < 0:
        raise ValueError(f"{amount} is not a valid cost of a call")


def _cap_name(model: str, span: Span) -> str:
    scope = f"model {model!r}" if model else "all models"
    return f"{scope} per {span}"
