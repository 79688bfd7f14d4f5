"""Tells from an instrument's name which currency its prices are in."""

from __future__ import annotations

import re

from quorum.schemas.base import quote_of

DOLLARS = frozenset("USD USDT USDC FDUSD BUSD TUSD DAI PYUSD".split())
"""Dollar stablecoins count as dollars."""
NATIONAL = frozenset(
    """
    AED ARS AUD BDT BGN BHD BRL CAD CHF CLP CNH CNY COP CZK DKK EGP EUR GBP GHS HKD HUF IDR ILS INR ISK JOD JPY KES KRW
    KWD KZT LKR MAD MXN MYR NGN NOK NZD OMR PEN PHP PKR PLN QAR RON RSD RUB SAR SEK SGD THB TRY TWD UAH USD VND ZAR
    """.split()
)
_QUOTES = "|".join(sorted(DOLLARS | NATIONAL | {"BTC", "XBT", "ETH", "BNB"}))
_PAIR = re.compile(rf"(?:[A-Z]{{2,10}}[-_]|[A-Z]{{3,4}}?|(?=...=X))({_QUOTES})(?:[a-z]*|[-_.=:#+].*)")
_NO_CURRENCY = frozenset("PERP SPOT SWAP FUT CASH INDEX".split())


def currency_of(instrument: str) -> str:
    """Return the currency of an instrument's prices, or an empty string if its name does not show one.

    It is JPY for `USD/JPY@fx`, and also for `USDJPY`, `USD_JPY`, MetaTrader's `USDJPY.m` and Yahoo's `JPY=X`.
    """
    if quote := quote_of(instrument).upper():
        return quote if re.fullmatch("[A-Z]{3,5}", quote) and quote not in _NO_CURRENCY else ""
    symbol = instrument.partition("@")[0].removeprefix("C:").removeprefix("X:")
    pair = _PAIR.fullmatch(symbol.upper() if symbol.islower() else symbol)
    return pair[1] if pair else ""
