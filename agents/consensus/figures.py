"""Lists the company figures that the placeholder `fundamentals` puts into a prompt, if the data has them."""

from collections.abc import Iterator, Mapping, Sequence
from math import fsum

from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.events.control import Reading
from quorum.schemas.events.parts import Period
from quorum.schemas.zones import unix_time

_FLOW_SERIES_BY_LABEL = {
    "revenue": ("revenue", "revenues"),
    "gross profit": ("gross_profit",),
    "operating income": ("operating_income", "operating_income_loss"),
    "net income": ("net_income", "net_income_loss"),
    "earnings per share": ("eps", "eps_diluted", "diluted_earnings_per_share"),
    "operating cash flow": ("operating_cash_flow",),
    "capital expenditure": ("capital_expenditure",),
}
_SUFFIX_PERIODS: dict[str, Period] = {"_quarterly": "quarter", "_annual": "year", "": "unstated"}
_BALANCES = ("cash", "assets", "liabilities", "long_term_debt", "equity")
_ECONOMY_LABELS = {
    "dff": "US federal funds rate in %",
    "fedfunds": "US federal funds rate in %",
    "dgs10": "US 10-year yield in %",
    "unrate": "US unemployment in %",
    "vixcls": "VIX",
}
FIGURES: dict[str, tuple[str, Period]] = {
    name + suffix: (label, period)
    for suffix, period in _SUFFIX_PERIODS.items()
    for label, names in _FLOW_SERIES_BY_LABEL.items()
    for name in names
}
"""The label and the period of each series, in the order in which they are shown."""
FIGURES |= {name + suffix: (name.replace("_", " "), "balance") for name in _BALANCES for suffix in _SUFFIX_PERIODS}
FIGURES |= {name: (label, "economy") for name, label in _ECONOMY_LABELS.items()}
SHORTEST_YEAR_NS = 358 * NS_PER_DAY
LONGEST_YEAR_NS = 372 * NS_PER_DAY
"""A fiscal year may have 52 or 53 weeks."""
QUARTERS = 4
THREE_QUARTERS_NS = 290 * NS_PER_DAY
"""At most this lies between the ends of the first and the last of four consecutive quarters."""


def history_needed_ns(series_name: str) -> int:
    """Return how much history of a series a prompt needs: a year if it shows yearly growth, and otherwise none."""
    if series_name not in FIGURES:
        return 0
    _, period = FIGURES[series_name]
    return LONGEST_YEAR_NS if period in ("quarter", "year") else 0


def value_a_year_before(readings: Sequence[Reading]) -> float | None:
    """Return a company figure's value a year before its latest one, or None if that is unknown.

    `readings` are oldest first, and reach back a year at most. Their `about` is the end of their period.
    """
    oldest = readings[0]
    latest = readings[-1]
    return oldest.value if latest.about - oldest.about >= SHORTEST_YEAR_NS else None


def valuation_ratios(
    figures: Mapping[tuple[str, Period], Sequence[Reading]], market_value: float
) -> Iterator[tuple[str, float]]:
    """Yield, with their labels, a company's market value and its multiples of trailing profit and revenue.

    `figures` has the readings of each figure by its label and period, oldest first.
    """
    yield "market value", market_value
    for ratio_label, figure_label in ("price/earnings", "net income"), ("price/sales", "revenue"):
        quarters = figures.get((figure_label, "quarter"), ())
        years = figures.get((figure_label, "year"), ())
        trailing_total = _trailing_twelve_months(quarters, years)
        if trailing_total > 0.0:  # a loss has no meaningful multiple
            yield ratio_label, market_value / trailing_total


def _trailing_twelve_months(quarters: Sequence[Reading], years: Sequence[Reading]) -> float:
    """Return the sum of the last four quarters, or the last annual figure if that is newer or a quarter is missing.

    Return 0 if neither is known. A reading's `about` is the end of its period.
    """
    last_year = years[-1].value if years else 0.0
    last_four = quarters[-QUARTERS:]
    if len(last_four) < QUARTERS:
        return last_year

    are_consecutive = last_four[-1].about - last_four[0].about <= THREE_QUARTERS_NS
    is_year_newer = bool(years) and years[-1].about > last_four[-1].about
    if are_consecutive and not is_year_newer:
        return fsum(quarter.value for quarter in last_four)
    return last_year


def is_upcoming(yyyymmdd: float, now: int) -> bool:
    """Return whether a number such as 20260225 is a date, and its UTC day has not ended at `now`."""
    digits = f"{yyyymmdd:.0f}"
    day_begins_s = unix_time(f"{digits[:4]}-{digits[4:6]}-{digits[6:]}")
    return day_begins_s is not None and now < day_begins_s * NS_PER_S + NS_PER_DAY
