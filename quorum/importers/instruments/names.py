"""What the name of an instrument or of its exchange tells about it, in the notations of the common data vendors."""

import re
from itertools import accumulate

from quorum.archive.instrument_definition import Facts, assumed, read, strongest, value_of
from quorum.importers.instruments.exchanges import BY_NAME, BY_SUFFIX, CRYPTO_EXCHANGES, FUTURES_EXCHANGES, INDICES
from quorum.importers.instruments.futures import root_of
from quorum.schemas.base import base_of, venue_of
from quorum.schemas.book.instrument import implied_by
from quorum.schemas.currencies import NATIONAL, currency_of, is_coin, pair_of

METALS = frozenset({"XAU", "XAG", "XPT", "XPD"})
"""They trade like currencies."""
SPOT_COIN = assumed("spot, because nothing shows a perpetual", kind="crypto")
_PERPETUAL = re.compile(r"[-_/](PERP|PERPETUAL|SWAP)$|USD[TC]?\.P$")
_FUTURES = re.compile(r"\bFUTUR[EO]S\b|期货|先物")
_INDEX = re.compile(r"(\b|_)(INDEX|COMPOSITE|AVERAGE)(\b|_)|指数|지수")
_CHINESE_INDEX = re.compile(r"000\d{3} XSHG|399\d{3} XSHE")


def of_instrument(key: str, told: Facts) -> Facts:
    """Add to the facts in `told` those implied by an instrument's id, such as `7203.T@file` or
    `BTC/USDT:USDT@binance`.
    """
    venue = venue_of(key)
    return strongest(of_symbol(key.partition("@")[0]), told, of_exchange(venue, f"the venue @{venue}"))


def of_symbol(symbol: str) -> Facts:
    """Infer facts about an instrument, such as its kind or exchange, from the notation of its symbol."""
    ticker, listed = listing(symbol)
    reason = f"the name {symbol}"
    quote = currency_of(symbol) if "/" in symbol or not listed else ""
    facts = listed | read(reason, currency=quote)
    is_share = (
        bool(listed) and kind_at(listed["exchange"].value) == "stock" and ticker.isalnum()
    )  # SIX2.DE is no silver
    if (root_of(ticker) and not is_share) or _FUTURES.search(ticker):
        return facts | read(reason, kind="future")
    if contract := implied_by(symbol) or ({"kind": "perpetual"} if _PERPETUAL.search(symbol) else {}):
        return facts | read(reason, **contract)
    if ticker.startswith("^") or _CHINESE_INDEX.fullmatch(f"{ticker} {value_of(facts, 'exchange')}"):
        return read(reason, kind="index", exchange=INDICES.get(ticker[1:], "")) | facts
    if not listed and ((exchange := _exchange_of_index(ticker)) or _INDEX.search(ticker)):
        return assumed(reason, kind="index", exchange=exchange) | facts
    if quote and not listed and is_coin(symbol):
        facts |= SPOT_COIN
    elif quote and not listed and pair_of(symbol)[0] in NATIONAL | METALS:
        facts |= read(reason, kind="forex")
    return facts


def _exchange_of_index(name: str) -> str:
    """Return the exchange of the index that a name such as `FTSE 100` or `NIKKEI_FULL` begins with."""
    starts = list(accumulate(re.split(r"[\s_-]+", name)))
    return next((INDICES[each] for each in reversed(starts) if each in INDICES), "")


def listing(symbol: str) -> tuple[str, Facts]:
    """Split a symbol such as `VOD.L`, `LSE:VOD` or `sh600519` into its ticker and the facts about its exchange."""
    name = base_of(symbol).upper()
    if root_of(name):
        return name, {}
    if found := re.fullmatch(r"(SH|SZ|BJ)[.#]?(\d{6})", name):
        return found[2], of_exchange(BY_SUFFIX[found[1]].code, f"the prefix {found[1]}")
    if (found := re.fullmatch(r"(\w+):(.+)", name)) and found[1] in BY_NAME:
        return found[2], of_exchange(found[1], f"the prefix {found[1]}")
    if (found := re.fullmatch(r"(.+)([._-])([A-Z]+)", name)) and found[3] in BY_SUFFIX:
        ticker, mark, suffix = found.groups()
        code = BY_SUFFIX[suffix].code
        reason = f"the suffix {mark}{suffix}"
        if ticker[:3] in NATIONAL | METALS and ticker[3:] in NATIONAL:  # a broker's mark, as in EURUSD.v
            return name, {}
        is_certain = mark == "." or ticker.isdigit()  # IBE-MC is listed in Madrid, but BAC-PL is a preferred share
        return ticker, of_exchange(code, reason) if is_certain else assumed(reason, exchange=code)
    return name, {}


def of_exchange(name: str, reason: str) -> Facts:
    """Return the facts about an instrument that follow from its exchange's name; none if the exchange is unknown."""
    if name.upper() in CRYPTO_EXCHANGES:
        return read(reason, exchange=name.lower())
    if exchange := BY_NAME.get(name.upper()):
        return read(reason, exchange=exchange.code)
    return {}


def kind_at(exchange: str) -> str:
    """Return the usual kind of instrument at an exchange: `stock`, `future`, or `crypto` if the name is not listed."""
    if exchange not in BY_NAME:
        return "crypto"
    return "future" if BY_NAME[exchange] in FUTURES_EXCHANGES else "stock"
