"""Recognizes headlines that programs write every day about every large company, and that tell nothing new."""

import re
from functools import lru_cache

_HOLDINGS_NOTICE = re.compile(
    r"\b(?:shares|stake|position|holdings?) (?:sold|bought|purchased|acquired|raised|lifted|boosted|increased|lowered"
    r"|decreased|reduced|trimmed|cut) by\b"
    r"|\b(?:buys|sells|acquires|purchases)(?: shares of)? \d[\d ,]* (?:shares|\w+ inc)\b"
    r"|\b(?:largest|biggest) (?:position|holding)\b",
    re.IGNORECASE,
)
"""As in `Acme Shares Sold by Wren Capital`."""
_WORD_IN_FUND_NAME = re.compile(
    r"\b(?:llc|llp|l ?\.? ?p|ltd|advis[eo]rs?|advisory|capital|management|partners|wealth|trust|financial|investments?"
    r"|bank|associates|securities|retirement|fund)\b",
    re.IGNORECASE,
)
_CHANGE_OF_STAKE = re.compile(
    r"\b(?:has|takes|makes|grows|boosts|raises|lifts|increases|lowers|decreases|reduces|trims|cuts|buys|acquires"
    r"|purchases) (?:its |a |new |\$[\d .,]+(?:[mb]illion )?)*(?:stock )?(?:stake|position|holdings|investment) in\b",
    re.IGNORECASE,
)
"""As in `Wren Capital Trims Its Stake in Acme`. It is routine only after the name of a fund."""
_STOCK_LIST_TITLE = re.compile(
    r"\b(?:trending tickers|stocks (?:to watch|making the biggest moves)|biggest movers|whale (?:alerts|activity)"
    r"|stocks to (?:follow|consider|research|keep an eye on|add to your watchlist))\b",
    re.IGNORECASE,
)
_ROW_OF_TICKERS = re.compile(r"(?:\$?\b[A-Z]{1,5}\b ?, ){3}")
"""Four or more tickers, as in `AAPL, MSFT, NVDA, TSLA`."""


@lru_cache(4096)
def is_routine(headline: str) -> bool:
    """Return whether a headline is machine-written filler: a notice of a fund's holdings, or a list of tickers."""
    if _HOLDINGS_NOTICE.search(headline) or _STOCK_LIST_TITLE.search(headline) or _ROW_OF_TICKERS.search(headline):
        return True

    # "Wren Capital Trims Its Stake in Acme" is routine. The same words after a company's name are real news.
    change = _CHANGE_OF_STAKE.search(headline)
    return change is not None and _WORD_IN_FUND_NAME.search(headline, 0, change.start()) is not None
