"""Removes names, dates and amounts from a text. docs/prompts.md lists what remains.

Recorded answers are found by the unmasked question, so these rules are part of the prompt's wording: a change makes
old answers stand for a prompt that was never sent.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from quorum.schemas.base import base_of, venue_of

ASSET, NAME, DATE, NUMBER, LINK = "ASSET", "NAME", "DATE", "NUMBER", "URL"
_SPELLINGS = tuple(
    group.split("/")
    for group in (
        "btc/xbt/bitcoin eth/ether/ethereum xrp/ripple sol/solana ada/cardano doge/dogecoin ltc/litecoin usdt/tether"
        " avax/avalanche matic/polygon bnb/binance xmr/monero bch/bcash aapl/apple amzn/amazon msft/microsoft"
        " tsla/tesla nvda/nvidia goog/googl/google intc/intel csco/cisco jpm/jpmorgan"
    ).split()
)
_INSIDE_FROM = 7
"""A spelling of this length, or one without vowels, is also found inside a word: `BitcoinPrice`, `NewsBTC`."""
_PAIR = r"(?:[-/]?(?i:usd[tc]?|eur|gbp|jpy|cny|perp))?"
_MONTH = "january|february|april|june|july|august|september|october|november|december"
_ANY_MONTH = rf"(?:{_MONTH}|march|may|jan|feb|mar|apr|jun|jul|aug|sept?|oct|nov|dec)"
_DAY = r"\d\d?(?:st|nd|rd|th)?\b(?![.,]\d|[ ]?%)"
_LINKS = re.compile(
    r"(?:https?:// ?|www\.)\S+|\b[\w.-]{1,60}\.(?:com|org|net|io|co|ly)\b(?:/\S*)?", re.IGNORECASE | re.ASCII
)
_DATES = re.compile(
    rf"""\b(?: \d{{4}}[-/.]\d\d?[-/.]\d\d?(?:T[\d:]+Z?)? | \d\d?[-/.]\d\d?[-/.]\d{{2,4}} | \d\d?:\d\d(?::\d\d)?
    | {_ANY_MONTH}\.?[ ]{_DAY} | \d\d?(?:st|nd|rd|th)?[ ](?:of[ ])?{_ANY_MONTH}\b
    | (?:{_MONTH} | (?-i:March|Jan|Feb|Apr|Aug|Sept?|Oct|Nov|Dec) | (?<=in[ ])may | may(?=[ ]\d{{4}}) | q[1-4]
        | (?:mon|tues|wednes|thurs|fri|satur|sun)day)\b
    | (?<![$€£¥.,])(?:19|20)\d\d\b(?![.,]\d) )""",
    re.IGNORECASE | re.ASCII | re.VERBOSE,
)
_AMOUNTS = re.compile(
    r"(?P<currency>[$€£¥] ?)?(?P<digits>\d+(?:,\d{3})*(?:\.\d+)?)(?P<unit> ?%| ?(?:k|mn?|bn?|t|(?:m|b|tr)illion)\b)?",
    re.IGNORECASE | re.ASCII,
)
_SMALL_DIGITS = 2
"""A bare whole number of this length is taken for a count, not for a price."""
_TAGS = re.compile(rf"@\w+|[$#](?!{ASSET}\b)[A-Za-z]\w*", re.ASCII)
_SENTENCES = re.compile(r"[^.!?:\n]+")
_INITIALS = re.compile(r"\b([A-Za-z])[a-z]{3,}", re.ASCII)
_CAPITALIZED = re.compile(r"(?<=[\w,] )[A-Z][a-z]\w*|\b[A-Z][a-z]\w*(?= [A-Z][a-z])", re.ASCII)


def masked_text(text: str, instrument: str, names: Sequence[str], rebased: Callable[[float], float | None]) -> str:
    """Return a text about an instrument without names, dates and amounts. Percentages and small counts stay.

    `names` are hidden too. `rebased` returns an amount on the question's scale, or None if it is no likely price.
    """
    ticker = base_of(instrument)
    stem = ticker.lower().partition("-")[0].removesuffix("usdt").removesuffix("usd") or ticker.lower()
    own = [word for group in _SPELLINGS if stem in group for word in group]
    venue = venue_of(instrument)
    others = [_spelled(word) for group in _SPELLINGS for word in group]
    text = _LINKS.sub(LINK, text)
    text = _replace(text, [f"(?i:{re.escape(name)})" for name in sorted(names, key=len, reverse=True)], NAME)
    text = _replace(text, [re.escape(ticker), rf"(?<=[$#])(?i:{re.escape(ticker)})", *map(_spelled, own)], ASSET)
    text = _replace(text, [*others, f"(?i:{re.escape(venue)})"] if venue else others, NAME)
    text = _DATES.sub(DATE, _TAGS.sub(NAME, text))
    text = _AMOUNTS.sub(lambda match: _amount(match, rebased), text)
    return _SENTENCES.sub(lambda match: _without_proper_names(match[0]), text)


def _spelled(word: str) -> str:
    around = r"\w{0,30}" if len(word) >= _INSIDE_FROM or set(word).isdisjoint("aeiouy") else ""
    return f"(?i:{around}{re.escape(word)}{around})"


def _replace(text: str, patterns: Sequence[str], by: str) -> str:
    if not patterns:
        return text
    return re.sub(rf"(?<![A-Za-z])(?:{'|'.join(patterns)}){_PAIR}(?![A-Za-z])", by, text, flags=re.ASCII)


def _amount(match: re.Match[str], rebased: Callable[[float], float | None]) -> str:
    digits, unit = match["digits"], (match["unit"] or "").strip().lower()
    if unit == "%" or not (match["currency"] or unit or len(digits) > _SMALL_DIGITS):
        return match[0]
    price = rebased(float(digits.replace(",", "")) * (1000 if unit else 1)) if unit in ("", "k") else None
    # With more digits, a round level such as $10,000 would give the true price away.
    return NUMBER if price is None else f"{match['currency'] or ''}{price:.0f}"


def _without_proper_names(sentence: str) -> str:
    """Replace capitalized words, unless most words are capitalized, as in many headlines."""
    initials = _INITIALS.findall(sentence)
    return _CAPITALIZED.sub(NAME, sentence) if 2 * sum(map(str.islower, initials)) >= len(initials) else sentence
