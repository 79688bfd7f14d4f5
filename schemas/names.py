"""What texts call an instrument."""

from __future__ import annotations

import re

from quorum.schemas.base import base_of

SPELLINGS = tuple(
    group.split("/")
    for group in (
        "btc/xbt/bitcoin eth/ether/ethereum xrp/ripple sol/solana ada/cardano doge/dogecoin ltc/litecoin usdt/tether"
        " avax/avalanche matic/polygon bnb/binance xmr/monero bch/bcash aapl/apple amzn/amazon msft/microsoft"
        " tsla/tesla nvda/nvidia goog/googl/google intc/intel csco/cisco jpm/jpmorgan"
    ).split()
)
"""The tickers and names of some well-known instruments."""
_LEGAL_FORM = re.compile(
    r"^the |(?:\.com|[ ,&]+(?:inc|corp|corporation|co|company|companies|group|holdings?|ltd|plc|ag|se|sa|nv)\.?)+$"
)


def names_of(instrument: str, name: str = "") -> list[str]:
    """Return an instrument's well-known spellings, and its `name` without the legal form, in lower case."""
    ticker = base_of(instrument).lower()
    stem = ticker.partition("-")[0].removesuffix("usdt").removesuffix("usd") or ticker
    known = [word for group in SPELLINGS if stem in group for word in group]
    return [short, *known] if (short := _LEGAL_FORM.sub("", name.strip().lower())) else known
