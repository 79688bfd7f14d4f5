"""How each source spells a stock's ticker."""

import re

_AT_YAHOO = (
    (r"\.US$", ""),
    (r"^(SH|SZ|BJ)\.?(\d{6})$", r"\2.\1"),
    (r"\.SH$", ".SS"),
    (r"^0*(\d{1,5})\.HK$", lambda found: f"{found[1]:0>4}.HK"),
    # Other single letters after a dot are exchanges, such as T for Tokyo.
    (r"(?<=[A-Z])\.([ABC])(?=$|\.)", r"-\1"),
)


def yahoo_symbol(symbol: str) -> str:
    """Return a ticker as Yahoo writes it: `BRK-B` for `BRK.B`, `600519.SS` for `600519.SH`, `0700.HK` for `700.HK`."""
    for pattern, replacement in _AT_YAHOO:
        symbol = re.sub(pattern, replacement, symbol)
    return symbol


def exchange_symbol(symbol: str) -> str:
    """Return a US ticker as exchanges, Alpaca and Finnhub write it: `BRK.B` for `BRK-B`."""
    return symbol.removesuffix(".US").replace("-", ".")
