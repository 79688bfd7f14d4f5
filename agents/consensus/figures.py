"""Lists the company figures that the placeholder `fundamentals` puts into a prompt, if the data has them."""

from collections.abc import Iterator, Mapping, Sequence
from math import fsum

from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.events.control import Reading
from quorum.schemas.events.parts import Period
from quorum.schemas.zones import unix_time

_FLOWS = {
    "revenue": ("revenue", "revenues"),
    "gross profit": ("gross_profit",),
    "operating income": ("operating_income", "operating_income_loss"),
    "net income": ("net_income", "net_income_loss"),
    "earnings per share": ("eps", "eps_diluted", "diluted_earnings_per_share"),
    "operating cash flow": ("operating_cash_flow",),
    "capital expenditure": ("capital_expenditure",),
}
_SUFFIXES: dict[str, Period] = {"_quarterly": "quarter", "_annual": "year", "": "unstated"}
_BALANCES = ("cash", "assets", "liabilities", "long_term_debt", "equity")
_ECONOMY = {
    "dff": "US federal funds rate in %",
    "fedfunds": "US federal funds rate in %",
    "dgs10": "US 10-year yield in %",
    "unrate": "US unemployment in %",
    "vixcls": "VIX",
}
FIGURES: dict[str, tuple[str, Period]] = {
    name + suffix: (label, period)
    for suffix, period in _SUFFIXES.items()
    for label, names in _FLOWS.items()
    for name in names
}
"""The label and the period of each series, in the order in which they are shown."""
FIGURES.update({name + suffix: (name.replace("_", " "), "balance") for name in _BALANCES for suffix in _SUFFIXES})
FIGURES.update({name: (label, "economy") for name, label in _ECONOMY.items()})
SHORTEST_YEAR_NS = 358 * NS_PER_DAY
LONGEST_YEAR_NS = 372 * NS_PER_DAY
"""A fiscal year may have 52 or 53 weeks."""
QUARTERS = 4
THREE_QUARTERS_NS = 290 * NS_PER_DAY
"""At most this lies between the ends of the first and the last of four consecutive quarters."""


def reach_ns(name: str) -> int:
    """Return how much history of a company figure a prompt needs, in ns: a year if it shows yearly growth, and
    otherwise 0.
    """
    return LONGEST_YEAR_NS if name in FIGURES and FIGURES[name][1] in ("quarter", "year") else 0


def year_before(readings: Sequence[Reading]) -> float | None:
    """Return a company figure's value a year before its latest reading, or None if the readings do not go back that
    far.
    """
    return readings[0].value if readings[-1].about - readings[0].about >= SHORTEST_YEAR_NS else None


def valuation_ratios(
    known: Mapping[tuple[str, Period], Sequence[Reading]], market_value: float
) -> Iterator[tuple[str, float]]:
    """Yield a company's market value, and its multiples of the last twelve months' profit and revenue.

    `known` has the readings of each figure by its label and period, oldest first. A loss gives no multiple.
    """
    yield "market value", market_value
    for multiple, label in ("price/earnings", "net income"), ("price/sales", "revenue"):
        total = _last_twelve_months(known.get((label, "quarter"), ()), known.get((label, "year"), ()))
        if total > 0.0:
            yield multiple, market_value / total


def _last_twelve_months(quarters: Sequence[Reading], years: Sequence[Reading]) -> float:
    """Return the sum of the last four quarters if all are known and newer, or else the last year's figure, or 0."""
    last = quarters[-QUARTERS:]
    is_whole = len(last) == QUARTERS and last[-1].about - last[0].about <= THREE_QUARTERS_NS
    if is_whole and not (years and years[-1].about > last[-1].about):
        return fsum(each.value for each in last)
    return years[-1].value if years else 0.0


def is_upcoming(date: float, now: int) -> bool:
    """Return whether a number such as 20260225 is a date, and its UTC day has not ended at `now`, in ns."""
    digits = f"{date:.0f}"
    begins_s = unix_time(f"{digits[:4]}-{digits[4:6]}-{digits[6:]}")
    return begins_s is not None and now < begins_s * NS_PER_S + NS_PER_DAY
