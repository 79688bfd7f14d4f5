"""Works out which figures each of a company's reports made known, from the XBRL facts of all of them.

Reports are read in the order of filing, so what one yields never depends on a later one.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from datetime import date, timedelta

from msgspec import Struct
from msgspec.structs import replace

from quorum.schemas.periods import ANNUAL, QUARTERLY, SHARES, period_of

REPORTS = {"10-Q": "quarterly report", "10-K": "annual report", "20-F": "annual report", "40-F": "annual report"}
FIGURES = {
    "revenue": (
        "Revenues",
        "RevenuesNetOfInterestExpense",
        "RevenueFromContractWithCustomerExcludingAssessedTax",
        "RevenueFromContractWithCustomerIncludingAssessedTax",
        "SalesRevenueNet",
    ),
    "gross_profit": ("GrossProfit",),
    "operating_income": ("OperatingIncomeLoss",),
    "net_income": ("NetIncomeLoss", "ProfitLoss"),
    "eps_diluted": ("EarningsPerShareDiluted", "EarningsPerShareBasicAndDiluted"),
    "operating_cash_flow": (
        "NetCashProvidedByUsedInOperatingActivities",
        "NetCashProvidedByUsedInOperatingActivitiesContinuingOperations",
    ),
    "capital_expenditure": ("PaymentsToAcquirePropertyPlantAndEquipment", "PaymentsToAcquireProductiveAssets"),
    "assets": ("Assets",),
    "liabilities": ("Liabilities",),
    "equity": ("StockholdersEquity", "StockholdersEquityIncludingPortionAttributableToNoncontrollingInterest"),
    "cash": ("CashAndCashEquivalentsAtCarryingValue",),
    "long_term_debt": ("LongTermDebtNoncurrent", "LongTermDebt"),
    SHARES: ("WeightedAverageNumberOfDilutedSharesOutstanding",),
}
"""The US GAAP concepts of each figure. The first that a report uses counts."""
OTHER_UNITS = {"eps_diluted": "USD/shares", SHARES: "shares"}
"""The figures that are not in dollars. Their quarters do not add up to a year."""
DOMESTIC = ("10-Q", "10-K")
"""Only these count shares as they are traded. A foreign company's receipt may stand for several."""


class XbrlFact(Struct, frozen=True):
    """One number in a company's filing, with the field names of EDGAR's XBRL API."""

    end: date
    val: float
    accn: str
    form: str
    filed: date
    start: date | None = None

    @property
    def period(self) -> str:
        """Label of the time that the number covers; empty for a balance."""
        return period_of((self.end - self.start).days) if self.start else ""


class Concept(Struct):
    """All facts of one concept, by unit."""

    units: dict[str, list[XbrlFact]]


_Facts = dict[tuple[str, date], XbrlFact]
"""The facts of one figure, by their period and its end."""


def disclosures(concepts: Mapping[str, Concept]) -> Iterator[tuple[str, XbrlFact]]:
    """Yield each first report and each restatement of a figure, with the name of its series."""
    for figure in FIGURES:
        known: _Facts = {}
        for stated in _reports(concepts, figure):
            new = {key: fact for key, fact in stated.items() if key not in known or known[key].val != fact.val}
            if figure not in OTHER_UNITS and known.keys().isdisjoint(new):  # a restatement changes the basis
                new = _implied_quarters(new, known) | new
            known |= new
            for (period, _), fact in new.items():
                if period in ("", QUARTERLY, ANNUAL):
                    yield f"{figure}_{period}" if period and figure != SHARES else figure, fact


def _reports(concepts: Mapping[str, Concept], figure: str) -> list[_Facts]:
    """Return what each report states of a figure, oldest first."""
    forms = DOMESTIC if figure == SHARES else REPORTS
    reports: dict[tuple[date, str], _Facts] = {}
    for concept in (concepts[name] for name in FIGURES[figure] if name in concepts):
        using: defaultdict[tuple[date, str], _Facts] = defaultdict(dict)
        for fact in concept.units.get(OTHER_UNITS.get(figure, "USD"), []):
            form = fact.form.removesuffix("/A")
            if form in forms and (form, fact.period) != ("10-Q", ANNUAL):  # trailing twelve months are no fiscal year
                using[fact.filed, fact.accn][fact.period, fact.end] = fact
        reports = {**using, **reports}
    return [reports[key] for key in sorted(reports)]


def _implied_quarters(new: _Facts, known: _Facts) -> _Facts:
    """Return the quarters that are reported only within a year to date: the fourth, and those of cash flows."""
    return {
        (QUARTERLY, total.end): replace(total, start=part.end + timedelta(1), val=total.val - part.val)
        for total in new.values()
        if total.start and (QUARTERLY, total.end) not in known
        for part in known.values()
        if part.start == total.start and period_of((total.end - part.end).days) == QUARTERLY
    }
