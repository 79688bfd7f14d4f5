"""Asks what a currency is quoted against, if a file names it without its pair. That decides the sign of a profit."""

from collections.abc import Sequence

from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_names import plain
from quorum.importers.files.settings import MissingOptionError
from quorum.schemas.currencies import NATIONAL

_ALSO_STOCKS = frozenset(("COP", "NOK", "PEN", "SAR"))
"""Codes that alone are more often a stock's ticker, as NOK is Nokia's."""


def are_currencies(symbols: Sequence[str]) -> bool:
    """Return whether most of a file's symbols are the codes of currencies."""
    codes = [code for symbol in symbols if (code := plain(symbol).upper()) in NATIONAL]
    return 2 * len(codes) > len(symbols) and not _ALSO_STOCKS.issuperset(codes)


def require_pair(symbols: Sequence[str], batch: ImportBatch) -> None:
    """Raise MissingOptionError if prices are those of currencies, and the user has not named their instruments."""
    if not batch.settings.instrument and are_currencies(symbols):
        raise MissingOptionError(
            "has exchange rates, but does not say against which currency, or in which direction",
            "instrument",
            "EUR/{symbol}@fx if each is what a euro costs, {symbol}/USD@fx if each is a price in dollars, or likewise",
        )
