"""The names by which headlines call a company, and the pattern that finds them.

A company's registered name is often not the one in the news: `The Walt Disney Company` is Disney, and Alphabet is
Google. Rules cover the usual cases, and a table covers large companies for which no rule works.
"""

import re
from collections.abc import Sequence

from quorum.schemas.names import without_legal_form

_KNOWN = """
ABNB Airbnb; ADM Archer-Daniels-Midland, ADM; ADP Automatic Data Processing, ADP; AIG American International Group, AIG
AMD Advanced Micro Devices, AMD; AMZN Amazon, AWS; ARM Arm Holdings, Arm; ASML ASML; AXP American Express, Amex
BA Boeing; BABA Alibaba; BAC Bank of America, BofA; BK BNY, Bank of New York Mellon; BKNG Booking Holdings, Booking.com
BMY Bristol Myers; BP BP; BRK-A Berkshire Hathaway, Berkshire; BRK-B Berkshire Hathaway, Berkshire
BUD AB InBev, Anheuser-Busch; C Citigroup, Citi; CHTR Charter Communications; CL Colgate; CMG Chipotle; COF Capital One
CVS CVS; DAL Delta Air Lines, Delta; DE Deere; DELL Dell; DIS Disney; EA Electronic Arts, EA
EL Estee Lauder, Estée Lauder
F Ford; FCX Freeport-McMoRan, Freeport; GE GE Aerospace, General Electric, GE; GM General Motors, GM
GOOG Alphabet, Google; GOOGL Alphabet, Google; GS Goldman Sachs, Goldman; GSK GSK, GlaxoSmithKline; HD Home Depot
HPE Hewlett Packard Enterprise, HPE; HPQ HP; IBM IBM; JNJ Johnson & Johnson, J&J; JPM JPMorgan, JP Morgan
KO Coca-Cola, Coke; LLY Eli Lilly, Lilly; LMT Lockheed Martin, Lockheed; LUV Southwest Airlines; MCD McDonald's
META Meta, Facebook, Instagram, WhatsApp; MMM 3M; MSTR MicroStrategy, Strategy Inc; NOC Northrop Grumman, Northrop
NVO Novo Nordisk, Novo; OXY Occidental; PDD PDD, Temu, Pinduoduo; PEP PepsiCo, Pepsi; PG Procter & Gamble, P&G
PM Philip Morris; RTX RTX, Raytheon; SCHW Charles Schwab, Schwab; SMCI Super Micro, Supermicro; SNAP Snap, Snapchat
T AT&T; TMO Thermo Fisher; TMUS T-Mobile; TSM TSMC, Taiwan Semiconductor; TTWO Take-Two; UAL United Airlines
UNH UnitedHealth, UnitedHealthcare; UPS United Parcel Service, UPS; WBD Warner Bros, Warner Brothers
XOM Exxon, ExxonMobil; ZM Zoom
"""
KNOWN = {
    ticker: tuple(names.split(", "))
    for entry in re.split(r"; |\n", _KNOWN.strip())
    for ticker, _, names in [entry.partition(" ")]
}
"""What the press calls some large companies, by their US tickers."""
_TRADES = re.compile(
    r"(?: (?:and|&|technolog(?:y|ies)|systems|platforms|communications|motors?|pharmaceuticals?|therapeutics|sciences"
    r"|wholesale|semiconductors?|software|networks|solutions|international|global|worldwide|industries|enterprises"
    r"|entertainment|interactive|automotive|laboratories|brands|markets|athletica|stores|class [a-c]))+$",
    re.IGNORECASE,
)
"""Words at the end of a name that headlines leave out, as in `Cisco Systems`."""
_TOO_COMMON = frozenset(
    "advanced allied american analog applied automatic booking charter china digital eastern first general global"
    " international liberty live national new northern public quantum royal southern standard super trade united"
    " universal waste western world".split()
)
"""Words that name no company by themselves."""
_ORDINARY_WORDS = frozenset(
    "alphabet amazon apple arm ball block coke delta gap lucid match meta oracle shell snap square target unity visa"
    " zoom".split()
)
"""Names that count only with a capital letter."""
_ORDINARY_TICKERS = frozenset(
    "ALL AND ARE BIG CAN CEO FOR HAS ICE IPO KEY LOW NET NEW NOW ONE OPEN SEE TWO USA".split()
)
_OTHER_MEANINGS = re.compile(
    r"\b(?:price targets?|target prices?|big apple|amazon (?:jungle|rainforest|river|basin)|h\W{0,3}1b visas?)\b",
    re.IGNORECASE,
)
_LONGEST_INITIALS = 4
_SHORTEST_BARE_TICKER = 3


def press_names(ticker: str, name: str, aliases: Sequence[str] | None = None) -> tuple[str, ...]:
    """Return the names that headlines use for a stock or a coin, starting with `name` without its legal form.

    For example, `GOOGL` and `Alphabet Inc.` give `("Alphabet", "Google")`. `aliases` replace the names that Quorum
    would add. The result is empty if `name` is, and the ticker is not in `KNOWN`.
    """
    own = without_legal_form(name)
    if aliases is None:
        short = _TRADES.sub("", own)
        aliases = KNOWN.get(ticker.replace(".", "-")) or ([] if short.lower() in _TOO_COMMON else [short])

    distinct: dict[str, str] = {}
    for each in filter(None, (own, *aliases)):
        distinct.setdefault(each.casefold(), each)
    return tuple(distinct.values())


class Mentions:
    """Finds a stock or a coin in a text, by its ticker or one of its names."""

    def __init__(self, ticker: str, names: Sequence[str]) -> None:
        # A ticker such as T or NOW counts only where it is marked as one: `$T`, `(T)` or `NYSE: T`.
        symbol = re.escape(ticker)
        if len(ticker) < _SHORTEST_BARE_TICKER or ticker in _ORDINARY_TICKERS:
            symbol = rf"(?:\$|\( ?|(?:NYSE|NASDAQ) ?: ?){symbol}(?! ?[-.] ?\w)"

        spellings = "|".join([symbol, *map(_spelling, filter(str.strip, names))])
        self._pattern = re.compile(rf"(?<![A-Za-z0-9])(?:{spellings})(?![A-Za-z0-9])")

    def find(self, text: str) -> int | None:
        """Return the index of the first mention in a text, or None if there is none."""
        blanked = _OTHER_MEANINGS.sub(lambda found: " " * len(found[0]), text)
        found = self._pattern.search(blanked)
        return found.start() if found else None


def _spelling(name: str) -> str:
    """Return a pattern for a name. GDELT puts spaces around punctuation, and drops the `'s` of `McDonald's`."""
    stem = re.sub("['\u2019]s$", "", name)
    pattern = ""
    for piece in re.findall(r"\w+|\W+", stem):
        if "&" in piece:
            pattern += " ?(?:&|and) ?"
        elif piece[0].isalnum():
            pattern += re.escape(piece)
        else:
            pattern += r"\W{0,3}"

    if stem[:1].isdigit():  # 3M is no sum such as `$3M` or `1.3M`
        pattern = rf"(?<![$€£.,])(?<!\d [.,] ){pattern}"
    if stem.isupper() and len(stem) <= _LONGEST_INITIALS:
        return pattern
    capital = "(?=[A-Z])" if stem.lower() in _ORDINARY_WORDS else ""
    plural = "s?" if stem != name else ""
    return f"{capital}(?i:{pattern}{plural})"
