"""Recognizes headlines that programs write every day about every large company, and that tell nothing new."""

import re
from functools import lru_cache

_HOLDING = re.compile(
    r"\b(?:shares|stake|position|holdings?) (?:sold|bought|purchased|acquired|raised|lifted|boosted|increased|lowered"
    r"|decreased|reduced|trimmed|cut) by\b"
    r"|\b(?:buys|sells|acquires|purchases)(?: shares of)? \d[\d ,]* (?:shares|\w+ inc)\b"
    r"|\b(?:largest|biggest) (?:position|holding)\b",
    re.IGNORECASE,
)
"""As in `Acme Shares Sold by Wren Capital`."""
_FUND = re.compile(
    r"\b(?:llc|llp|l ?\.? ?p|ltd|advis[eo]rs?|advisory|capital|management|partners|wealth|trust|financial|investments?"
    r"|bank|associates|securities|retirement|fund)\b",
    re.IGNORECASE,
)
_FUNDS_CHANGE = re.compile(
    r"\b(?:has|takes|makes|grows|boosts|raises|lifts|increases|lowers|decreases|reduces|trims|cuts|buys|acquires"
    r"|purchases) (?:its |a |new |\$[\d .,]+(?:[mb]illion )?)*(?:stock )?(?:stake|position|holdings|investment) in\b",
    re.IGNORECASE,
)
"""As in `Wren Capital Trims Its Stake in Acme`. It is routine only after the name of a fund."""
_LIST = re.compile(
    r"\b(?:trending tickers|stocks (?:to watch|making the biggest moves)|biggest movers|whale (?:alerts|activity)"
    r"|stocks to (?:follow|consider|research|keep an eye on|add to your watchlist))\b",
    re.IGNORECASE,
)
_TICKERS = re.compile(r"(?:\$?\b[A-Z]{1,5}\b ?, ){3}")
"""A list of four or more."""


@lru_cache(4096)
def is_routine(headline: str) -> bool:
    """Return whether a headline is a notice of a fund's holdings, or a list of tickers."""
    if _HOLDING.search(headline) or _LIST.search(headline) or _TICKERS.search(headline):
        return True
    change = _FUNDS_CHANGE.search(headline)
    return change is not None and _FUND.search(headline, 0, change.start()) is not None
