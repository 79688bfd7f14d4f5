"""Finds what each text is about: the symbols in its row, the one in the file's name, its cashtags, or the market."""

import re
from functools import lru_cache

import pyarrow as pa

from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_mapping import Picked
from quorum.importers.files.column_types import sample
from quorum.importers.files.file_names import ENDINGS
from quorum.schemas.base import MARKET
from quorum.schemas.currencies import NATIONAL, currency_of

_SYMBOL = re.compile(r"\^?[A-Z]{1,5}([.-][A-Z]{1,2})?|[A-Z\d&]+\.[A-Z]{1,2}|[A-Z]{4}\d\d?|(S[HZ])?\d{4,6}")
_CASHTAG = re.compile(r"(?<![\w$])\$([A-Za-z]{1,6}(?:\.[A-Z]{1,2})?|\d{4,6}\.[A-Z]{1,2})\b")
_AMOUNT = re.compile(
    r"(?i)[(\[](?:in )?\$(?:[KMBT]|MM)[)\]]|\$(?:X{2,}[KM]?|Y{3,}|[MBT]L?N|[MB]IL|US|USD)\b"
    r"|\$[A-Z][ -](?:[mb]illion|trillion|thousand|dollar|amount|per\b)"
)
"""Units and placeholders that look like cashtags, as in `Revenue ($B)` and `$X billion`."""
_DOUBTFUL = frozenset({*"BKMNXYZ", "MM", *NATIONAL})
"""Cashtags that more often stand for money. They count at the start of a text, or next to another cashtag."""
_IN_OBJECT = re.compile(r"""['"](?:symbol|ticker|code)['"]: *['"]([^'"]+)""")
_BETWEEN = re.compile(r"[;|]|,(?! (?:Inc|Ltd|Corp))| (?=\$)|' '")
_DECORATION = re.compile(r"^[$#]|^(?:NASDAQ|NYSE|AMEX|CRYPTO|FOREX|X): ?|\.(?:X|US|CC)$")
_ABSENT = frozenset({"", "-", "nan", "NaN", "None", "null", "N/A"})
_COINS = {"bitcoin": "BTC", "btc": "BTC", "ethereum": "ETH", "eth": "ETH", "dogecoin": "DOGE"}
_NO_SYMBOLS = frozenset(
    "NEWS DATA STOCK TWEET POSTS ALL RAW FINAL FULL TEST TRAIN API RSS CSV NLP AI US USA UK EU EN CNBC CNN BBC"
    " WSJ NYT FT GDELT WSB NYSE NSE BSE DJIA FOMC FED ESG COVID TRUE FALSE POS NEG NEU BUY SELL HOLD"
    " AP AFP PTI UPI NPR NHK ABC CBS NBC TASS RBC SEC ECB RBI IMF IPO ETF GDP CPI FX".split()
)
"""Words in capitals that files have in their names or as labels."""
_WELL_KNOWN = frozenset(
    "AAPL ABBV ABNB ADBE AMC AMD AMZN ASML AVGO BABA BAC BBCA BBRI BIDU BNB CSCO CVX GLD GME GOOG GOOGL IBM INFY INTC"
    " ITUB4 IWM JNJ JPM LCID LLY MCD MRK MRNA MSFT MSTR NFLX NIO NKE NVDA ORCL PETR4 PFE PLTR PYPL QCOM QQQ RIVN SBER"
    " SBUX SMCI SOFI SPY TCS THYAO TSLA TSM TWTR UBER UNH VALE3 WFC WMT XOM XRP".split()
)
"""Symbols that mean nothing else in a file's name, even in lower case."""


def are_symbols(column: pa.ChunkedArray) -> bool:
    """Return whether a column's values look like symbols, or lists of them."""
    symbols = [(symbol, value) for value in sample(column) for symbol in _listed(value)]
    return 2 * sum(_is_symbol(symbol) and symbol in value for symbol, value in symbols) > len(symbols)


def _is_symbol(word: str) -> bool:
    return bool(_SYMBOL.fullmatch(word)) and word not in _NO_SYMBOLS


def with_keys(picked: Picked, batch: ImportBatch) -> Picked:
    """Assign each imported news item or post to the symbols that it is about, with one row per item and symbol."""
    if "key" in picked or batch.settings.key:
        return one_row_per_key(picked, batch, MARKET if not batch.settings.key else None)
    columns = (picked[name].fill_null("").to_pylist() for name in ("title", "text") if name in picked)
    texts = [" ".join(parts) for parts in zip(*columns, strict=True)]
    if symbol := _symbol_in_name(batch.report.source, " ".join(texts[:1_000])):
        batch.note(f"the texts are taken to be about {symbol}, from the file's name (--key)")
    keys = [symbol or ",".join(_cashtags(text)) for text in texts]
    if not symbol and any(keys):
        batch.note(f"{sum(map(bool, keys)):,} texts are filed under the cashtags in them (--key)")
    return one_row_per_key(picked | {"key": pa.chunked_array([keys], pa.string())}, batch, MARKET)


def _cashtags(text: str) -> list[str]:
    if "$" not in text:
        return []
    text = _AMOUNT.sub("_ ", text)
    tags = list(_CASHTAG.finditer(text))
    sure = [tag for tag in tags if tag[1].upper() not in _DOUBTFUL or not tag.start()]
    edges = {edge for tag in sure for gap in (0, 1, 2) for edge in (tag.start() - gap, tag.end() + gap)}
    return [tag[1].upper() for tag in tags if not edges.isdisjoint(tag.span())]


def one_row_per_key(picked: Picked, batch: ImportBatch, default: str | None = None) -> Picked:
    """Repeat each text for every symbol that its row lists, as an array or as in `AAPL,MSFT` and `['AAPL', 'MSFT']`."""
    name = "symbol" if "symbol" in picked else "key"
    if name not in picked:
        return picked
    listed = [_listed(str(value)) for value in picked[name].to_pylist()]
    if shared := sum(len(symbols) > 1 for symbols in listed):
        batch.note(f"{shared:,} rows list several symbols, and count once for each")
    if default and (general := listed.count(())):
        batch.note(f"{general:,} texts name no symbol, and count for every instrument under the key {default} (--key)")
    rows = pa.array([row for row, symbols in enumerate(listed) for _ in range(len(symbols) or 1)], pa.int64())
    keys = pa.chunked_array([[each for symbols in listed for each in symbols or (default,)]], pa.string())
    return {field: column.take(rows) for field, column in picked.items()} | {name: keys}


@lru_cache(4_096)
def _listed(cell: str) -> tuple[str, ...]:
    """Return the distinct keys in a cell."""
    parts = _IN_OBJECT.findall(cell) if "{" in cell and ":" in cell else _BETWEEN.split(cell)
    bare = (part.strip(" []{}'\"") for part in parts)
    return tuple(dict.fromkeys(key_of(part) for part in bare if part not in _ABSENT))


def key_of(symbol: str) -> str:
    """Return a symbol as imported prices have it: AAPL for `$aapl` and `NASDAQ:AAPL`, BTC for `BTC-USD`."""
    if "@" in symbol:
        return symbol
    symbol = _DECORATION.sub("", symbol)
    if symbol.islower() and _SYMBOL.fullmatch(symbol.upper()):
        symbol = symbol.upper()
    if (quote := currency_of(symbol)) and symbol.endswith(quote):
        return symbol.removesuffix(quote).rstrip("-_./")
    return _COINS.get(symbol.lower(), symbol)


def _symbol_in_name(file: str, texts: str) -> str:
    """Return the only symbol in a file's name, or "". In lower case it must be well known or used in the texts."""
    found = set()
    for word in re.findall(
        r"\^?[A-Za-z\d]+(?:[.-](?:[A-Z]{1,2}|USDT?)(?![A-Za-z]))?", ENDINGS.sub("", file.rpartition("/")[2])
    ):
        key = word.upper() if word.upper() in _WELL_KNOWN else key_of(word)
        is_used = re.search(rf"[$(:]{re.escape(key)}\b", texts)
        if word.isdigit():  # a year, a date or a count, unless it is a code of China or Korea
            is_meant = bool(re.fullmatch(r"(00|30|60|68)\d{4}", word))
        else:
            is_meant = bool(is_used or key in _WELL_KNOWN or word.lower() in _COINS or (word.isupper() and word[1:]))
        if is_meant and _is_symbol(key):
            found.add(key)
    return found.pop() if len(found) == 1 else ""
