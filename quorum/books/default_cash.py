"""The cash that Quorum chooses for a book whose user has named none."""

CASH = 100_000
UNITS_PER_DOLLAR = {"JPY": 100, "INR": 100, "HUF": 100, "KRW": 1_000, "CLP": 1_000, "IDR": 10_000, "VND": 10_000}
"""Orders of magnitude, for the currencies in which `CASH` would buy only a few shares."""
FUTURES_CASH = 10_000_000
"""A contract is worth up to half a million dollars, and a new book's order may be a fifth of its cash."""


def default_cash(currency: str, *, has_futures: bool) -> int:
    """Return the cash of a new book."""
    return (FUTURES_CASH if has_futures else CASH) * UNITS_PER_DOLLAR.get(currency, 1)
