"""The common futures, from the exchanges' contract specifications, and the ways in which vendors name them."""

import re
from typing import NamedTuple


class Contract(NamedTuple):
    """The terms that all expiries of a future share."""

    title: str
    multiplier: str
    """Value of one point of the usual quotation. Corn is 5,000 bushels in cents, so a point is 50 dollars."""
    tick_size: str
    exchange: str = "CMES"
    price_limits_pct: str = ""
    """The limits of farm products are amounts that change every year. For these, it is a lower bound."""


CONTRACTS = {
    "ES": Contract("E-mini S&P 500", "50", "0.25"),
    "MES": Contract("Micro E-mini S&P 500", "5", "0.25"),
    "NQ": Contract("E-mini Nasdaq-100", "20", "0.25"),
    "MNQ": Contract("Micro E-mini Nasdaq-100", "2", "0.25"),
    "YM": Contract("E-mini Dow", "5", "1"),
    "MYM": Contract("Micro E-mini Dow", "0.5", "1"),
    "RTY": Contract("E-mini Russell 2000", "50", "0.1"),
    "M2K": Contract("Micro E-mini Russell 2000", "5", "0.1"),
    "NKD": Contract("Nikkei 225 in dollars", "5", "5"),
    "ZT": Contract("2-year Treasury note", "2000", "0.00390625"),
    "ZF": Contract("5-year Treasury note", "1000", "0.0078125"),
    "ZN": Contract("10-year Treasury note", "1000", "0.015625"),
    "ZB": Contract("Treasury bond", "1000", "0.03125"),
    "UB": Contract("Ultra Treasury bond", "1000", "0.03125"),
    "6A": Contract("Australian dollar", "100000", "0.00005"),
    "6B": Contract("British pound", "62500", "0.0001"),
    "6C": Contract("Canadian dollar", "100000", "0.00005"),
    "6E": Contract("euro", "125000", "0.00005"),
    "6J": Contract("Japanese yen", "12500000", "0.0000005"),
    "6S": Contract("Swiss franc", "125000", "0.00005"),
    "CL": Contract("WTI crude oil", "1000", "0.01"),
    "MCL": Contract("Micro WTI crude oil", "100", "0.01"),
    "BZ": Contract("Brent crude oil", "1000", "0.01"),
    "NG": Contract("natural gas", "10000", "0.001"),
    "HO": Contract("heating oil", "42000", "0.0001"),
    "RB": Contract("gasoline", "42000", "0.0001"),
    "GC": Contract("gold", "100", "0.1"),
    "MGC": Contract("Micro gold", "10", "0.1"),
    "SI": Contract("silver", "5000", "0.005"),
    "HG": Contract("copper", "25000", "0.0005"),
    "PL": Contract("platinum", "50", "0.1"),
    "PA": Contract("palladium", "100", "0.5"),
    "BTC": Contract("bitcoin", "5", "5"),
    "MBT": Contract("Micro bitcoin", "0.1", "5"),
    "ZC": Contract("corn", "50", "0.25", price_limits_pct="4"),
    "ZS": Contract("soybeans", "50", "0.25", price_limits_pct="4"),
    "ZW": Contract("Chicago wheat", "50", "0.25", price_limits_pct="4"),
    "KE": Contract("Kansas City wheat", "50", "0.25", price_limits_pct="4"),
    "ZL": Contract("soybean oil", "600", "0.01", price_limits_pct="4"),
    "ZM": Contract("soybean meal", "100", "0.1", price_limits_pct="4"),
    "LE": Contract("live cattle", "400", "0.025", price_limits_pct="2"),
    "HE": Contract("lean hogs", "400", "0.025", price_limits_pct="2"),
    "KC": Contract("coffee", "375", "0.05", "IEPA"),
    "SB": Contract("sugar", "1120", "0.01", "IEPA"),
    "CC": Contract("cocoa", "10", "1", "IEPA"),
    "CT": Contract("cotton", "500", "0.01", "IEPA", "3"),
    "DX": Contract("dollar index", "1000", "0.005", "IEPA"),
    "VX": Contract("VIX", "1000", "0.05", "XCBF"),
    "FDAX": Contract("DAX", "25", "1", "XEUR"),
    "FDXM": Contract("Mini-DAX", "5", "1", "XEUR"),
    "FESX": Contract("Euro Stoxx 50", "10", "1", "XEUR"),
    "FGBL": Contract("Euro-Bund", "1000", "0.01", "XEUR"),
    "FGBM": Contract("Euro-Bobl", "1000", "0.01", "XEUR"),
    "FGBS": Contract("Euro-Schatz", "1000", "0.005", "XEUR"),
    "HSI": Contract("Hang Seng", "50", "1", "XHKF"),
    "MHI": Contract("Mini Hang Seng", "10", "1", "XHKF"),
    "NK225": Contract("Nikkei 225", "1000", "10", "XOSE"),
    "NK225M": Contract("Nikkei 225 mini", "100", "5", "XOSE"),
    "IF": Contract("CSI 300", "300", "0.2", "CCFX", "10"),
    "IH": Contract("SSE 50", "300", "0.2", "CCFX", "10"),
    "IC": Contract("CSI 500", "200", "0.2", "CCFX", "10"),
}
AMBIGUOUS = frozenset(
    "ES CL BZ NG HO RB MGC SI HG PL PA BTC MBT ZS KE ZM LE HE KC SB CC CT DX HSI MHI IF IH IC UB".split()
)
"""Roots that also name a stock, an index or a coin: ES is Eversource, and CL is Colgate."""

_TITLES = {
    "BRENT": "BZ",
    "CRUDE OIL|WTI": "CL",
    "NATURAL GAS": "NG",
    "HEATING OIL": "HO",
    "GOLD": "GC",
    "SILVER": "SI",
    "COPPER": "HG",
    "PLATINUM": "PL",
    "PALLADIUM": "PA",
    "CORN": "ZC",
    "SOYBEANS": "ZS",
    "WHEAT": "ZW",
    "COFFEE": "KC",
    "SUGAR": "SB",
    "COCOA": "CC",
    "COTTON": "CT",
    "S&P 500(?! VIX)": "ES",
    "NASDAQ": "NQ",
    "DOW": "YM",
    "DAX": "FDAX",
}
"""The main contract on what a name such as `Natural Gas Futures` begins with."""
_CONTINUOUS = re.compile(r"(\w+?)(?:=F|\d!|\.[CNV]\.\d)")  # Yahoo, TradingView, Databento
_EXPIRY = r"[FGHJKMNQUVXZ](?:\d\d?|20\d\d)|-\d{6,8}|-\d\d-\d\d"
_OF_KNOWN_ROOT = re.compile(rf"({'|'.join(CONTRACTS)})(?:{_EXPIRY}|[._-](?:F|FUT|FUTURES?|(?:FULL_)?CONTINUOUS))")
_CHINESE = re.compile(r"(I[FHC])\d{4}")


def root_of(ticker: str) -> str:
    """Return `ES` for `ES=F`, `ES1!`, `ESH24` or `ES-202403`, and an empty string for a name that shows no future."""
    found = _CONTINUOUS.fullmatch(ticker) or _OF_KNOWN_ROOT.fullmatch(ticker) or _CHINESE.fullmatch(ticker)
    return found[1] if found else ""


def root_by_title(name: str) -> str:
    """Return the root symbol, such as `ES`, of the future that a spelled-out name most likely means, or ""."""
    words = re.sub("[-_]", " ", name).removeprefix("US ")
    return next((root for title, root in _TITLES.items() if re.match(rf"({title})\b", words)), "")
