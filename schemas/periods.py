"""The period that a reported figure covers is the end of its series' name: `revenue_quarterly`, `revenue_annual`.

A quarter and a year may end on the same day. As two series, neither can be taken for a revision of the other.
"""

import re

QUARTERLY = "quarterly"
ANNUAL = "annual"
SHARES = "shares_diluted"
"""The series with a company's number of shares in its last report, from which its market value follows."""
NEXT_EARNINGS = "next_earnings"
"""The series with the expected date of a company's next results, as a number such as 20260225."""
USUAL_DAYS = {QUARTERLY: (80, 120), "6_months": (160, 200), "9_months": (245, 285), ANNUAL: (350, 380)}
"""Shortest and longest length of each period. Retailers count in weeks, and their quarters have 12 to 17."""
_NAME = re.compile(rf"(.+)_({QUARTERLY}|{ANNUAL}|ttm|[0-9]+_months)")


def period_of(days: int) -> str:
    """Return the label of a financial reporting period of this length: `quarterly`, `annual` or `N_months`."""
    usual = (label for label, (least, most) in USUAL_DAYS.items() if least <= days <= most)
    return next(usual, f"{round(days * 12 / 365)}_months")


def split_period(name: str) -> tuple[str, str]:
    """Split a series' name into the financial figure and its reporting period, which is empty if there is none.

    For example, `revenue_quarterly` gives `("revenue", "quarterly")`.
    """
    found = _NAME.fullmatch(name)
    return (found[1], found[2]) if found else (name, "")
