"""Lists the company figures that the placeholder `fundamentals` puts into a prompt, if the data has them."""

from __future__ import annotations

from collections.abc import Sequence

from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.events.control import Reading
from quorum.schemas.events.parts import Period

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
