"""Puts a risk check's reason, limit and measured value into words. Every page and command takes them from here."""

from quorum.display.formats import in_full
from quorum.projection.wording.reasons import FACTS, because, open_breaker
from quorum.schemas.events.decisions import Checked, TradeRejected

_WITHOUT_LIMIT = {"no exchange rate": "{} has no recent price", "declined": "by {}", "withdrawn": "by {}"}
_MEASURED = {"tick_size": "the price is {}", "consensus.agree": "and {} agreed"}
_MARGIN = "leverage"
"""Names the limit that free margin stays above 0, which is no setting."""


def describe_rejection(event: TradeRejected) -> str:
    """Return each check that a trade has failed, with its limit and what it measured."""
    described = (describe_check(each, rejection=event) for each in checks_of(event))
    return "; ".join(described)


def checks_of(event: TradeRejected) -> tuple[Checked, ...]:
    """Return the checks that a rejected trade has failed."""
    return event.checks or (_own_check(event),)


def _own_check(event: TradeRejected) -> Checked:
    return Checked(limit=event.limit, limit_value=event.limit_value, value=event.value, reason=event.reason)


def is_remainder(check: Checked, rejection: TradeRejected | None) -> bool:
    """Return whether a check's value is the notional that was left of an order, and not in the unit of its limit."""
    return rejection is not None and check.reason == "too small" and check == _own_check(rejection)


def describe_check(check: Checked, rejection: TradeRejected | None = None) -> str:
    """Return a check's limit and what it measured, after the reason if it has failed in this `rejection`."""
    found = findings(check, check.limit, rejection)
    if not check.reason:
        return found
    if check.reason == "breaker":
        reason = open_breaker(check.limit) if check.limit else because(check.reason)
        return f"{reason} ({found})" if check.limit_value or check.value else reason
    reason = because(check.reason) if check.reason == "restricted" else check.reason
    return f"{reason} ({found})" if found else reason


def findings(check: Checked, name: str, rejection: TradeRejected | None = None) -> str:
    """Return a check's limit, called `name`, and what it measured. That is empty if the reason says it all."""
    limit = in_full(check.limit_value)
    value = in_full(check.value)
    if check.limit in FACTS:
        return FACTS[check.limit].format(limit=limit, value=value)
    if not check.limit:
        return value and _WITHOUT_LIMIT.get(check.reason, "{}").format(value)
    if not limit:  # the value is a text, such as a lesson's conditions
        return f"{name}: {value}" if value else name

    setting = "the free margin must stay above 0" if check.limit == _MARGIN else f"{name} is {limit}"
    if not value:
        return setting
    return f"{setting}, {_measured(check, rejection).format(value)}"


def _measured(check: Checked, rejection: TradeRejected | None) -> str:
    """Return the words around a check's value."""
    if is_remainder(check, rejection):
        return "and the order is less than that" if check.limit == "lot_size" else "and the order would be worth {}"
    if check.value.startswith("no "):  # such as "no fresh quote"
        return "but there is {}"
    if check.limit in _MEASURED:
        return _MEASURED[check.limit]
    unit = " % of equity" if check.limit == _MARGIN else ""
    if check.reason == "too small":
        return "and the smallest order would make it {}" + unit
    return "measured {}" + unit
