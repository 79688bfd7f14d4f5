"""What texts call an instrument."""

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
_FORMS = r"inc|corp|corporation|co|com|company|companies|group|holdings?|ltd|limited|plc|lp|llc|ag|se|s\.?a|n\.?v"
_LEGAL_FORM = re.compile(rf"^the |(?:[ ,.&]+(?:{_FORMS}))+\.?(?: ?/.*)?$| /.*", re.IGNORECASE)


def without_legal_form(name: str) -> str:
    """Return a company's name without `Inc.` and the like, and without the `/DE/` that the SEC may add."""
    return _LEGAL_FORM.sub("", name.strip())


def names_of(instrument: str, name: str = "") -> list[str]:
    """Return the lower-case names by which a text may mention an instrument, such as `btc`, `xbt` and `bitcoin`.

    They are the company's `name` without a legal form such as `Inc.`, and the aliases in a built-in list of well-known
    instruments. The result may be empty.
    """
    ticker = base_of(instrument).lower()
    stem = ticker.partition("-")[0].removesuffix("usdt").removesuffix("usd") or ticker
    known = [word for group in SPELLINGS if stem in group for word in group]
    return [short, *known] if (short := without_legal_form(name).lower()) else known
