"""Finds the sentence in which a text says that an instrument's own price is crashing or surging now.

The grammar is narrow on purpose. A hoax that it misses is one voice in a vote, while a true story that it misreads
reaches no voter. So "revenue surges", "could crash" and "plunged in 2022" claim nothing.
"""

import re
from functools import lru_cache
from typing import NamedTuple

from quorum.agents.text.disguise import cleaned, folded
from quorum.schemas.base import text_keys_of
from quorum.schemas.names import names_of

MAX_READ_CHARS = 4_000
"""The most that a question can quote of a text."""

_FALL = "crash|collaps|plung|plummet|tumbl|nosediv|crater"
_RISE = "soar|surg|skyrocket"
_MOVES = f"{_FALL}|{_RISE}".split("|")
_PRICE = r"(?:(?:stock |share )?prices?|stock|shares)"
_LEGAL_FORM = r",? (?:inc|corp|corporation|co|company|ltd|plc|group|holdings)\b\.?"
_CLAUSE_START = r"(?:^|[^\w\s&] |\b(?:as|while|why|but|breaking|rt) )[$#\"']?"
_SENTENCE_END = re.compile(r"(?<=[.!?])(?<!\binc\.)(?<!\bcorp\.)(?<!\bco\.)(?<!\.\w\.) ")
_CAUSE = re.compile(r"\b(?:after|as|amid|because|following|despite|on (?!\w+day))\b|[;:]|, ")
_UNSURE = re.compile(r"\b(?:if|when|whenever|unless|until|whether|suppose|imagine)\b")
_NOW = re.compile(r"\b(?:today|now|just|breaking|minutes|the hour|this (?:morning|afternoon))\b")
_ANOTHER_TIME = re.compile(
    r"\b(?:(?:year|quarter|month|week|decade)(?:s|ly|end)?|days|sessions|ytd|q[1-4]|since|ago|recent(?:ly)?|lately"
    r"|so far|yesterday|tomorrow|overnight|pre-? ?market|after[- ]hours|(?:extended|late) trading|(?:19|20)\d\d"
    r"|(?:from|off) (?:\S+ ){0,3}(?:highs?|lows?|peak|ath)|(?:mon|tues|wednes|thurs|fri|satur|sun)day"
    r"|january|february|march|april|may|june|july|august|september|october|november|december)\b"
)
_SIZE = re.compile(
    r",? (?:(?:by|up|down|over|nearly|almost|about|another|more than) ){0,2}[-+]?"
    r"([0-9]{1,4}(?:\.[0-9]+)?) ?(?:%|per ?cent)"
)
_NO_OBJECT = re.compile(
    r"$| ?[^\w\s]| (?:as|after|amid|on|to|below|above|past|now|right now|today|again|\w+ percent)\b"
)


class PriceClaim(NamedTuple):
    """A claim that a price is moving violently."""

    words: str
    side: int
    """1 for a rise, -1 for a fall."""
    size_pct: float
    """The stated size, or 0."""


def mentions_move(plain: str) -> bool:
    """Return whether a folded text has a word for a sharp price move. Without one, `price_claim` finds nothing."""
    return any(stem in plain for stem in _MOVES)


def find_price_claim(text: str, instrument: str, name: str = "", *, is_company: bool = False) -> PriceClaim | None:
    """Return a text's first claim about the present price of an instrument, given by its id and its `name`.

    Unlike a coin, a company or its product can "crash" or "collapse" without any word about its price.
    """
    pattern = _pattern(instrument, name)
    for number, sentence in enumerate(_SENTENCE_END.split(folded(cleaned(text))[:MAX_READ_CHARS])):
        for found in pattern.finditer(sentence):
            size = _SIZE.match(sentence, found.end())
            # A stated percentage shows that the verb is about the price.
            is_price = size or _is_about_price(found, is_company=is_company)
            if is_price and _is_present(found, is_headline=number == 0):
                words = found["words"] + (size[0] if size else "")
                return PriceClaim(words, -1 if found["fall"] else 1, float(size[1]) if size else 0.0)
    return None


@lru_cache(4096)
def _pattern(instrument: str, name: str) -> re.Pattern[str]:
    """Match a clause whose subject is the instrument or its price, and whose verb is a violent move."""
    names = map(re.escape, (text_keys_of(instrument)[-1].lower(), *names_of(instrument, folded(cleaned(name)))))
    own = rf"[$#]?(?:{'|'.join(names)})(?:{_LEGAL_FORM})?(?: \([^()]{{1,20}}\))?"
    return re.compile(
        rf"{_CLAUSE_START}(?P<words>(?:the )?"
        rf"(?:(?P<price>{_PRICE} (?:of|in) {own}|{own}(?:['\u2019]s?)? {_PRICE})|{own})"
        rf"(?: (?:is|are|has|have|just|now|suddenly)){{0,3}} (?:(?P<fall>{_FALL})|{_RISE})(?P<ending>ing|ed|e?s?))\b"
    )


def _is_about_price(found: re.Match[str], *, is_company: bool) -> bool:
    """Distinguish "Acme soars on earnings" from "Acme crashes the party", "Acme collapses" and "the Acme crash"."""
    if found["ending"] in ("", "e"):  # a noun, unless the subject is plural
        return bool(re.search(r"\b(?:shares|prices)\b", found["price"] or ""))
    if found["price"]:
        return True
    may_be_literal = found["fall"] in ("crash", "collaps") and is_company
    return not may_be_literal and bool(_NO_OBJECT.match(found.string, found.end()))


def _is_present(found: re.Match[str], *, is_headline: bool) -> bool:
    """Return whether a move is stated as a fact of today. Below the headline, the past tense usually tells history."""
    sentence = found.string
    # The clause ends where a cause or another clause begins. A date after that is not the move's.
    before = sentence[: found.end()]
    after = _CAUSE.split(sentence[found.end() :], maxsplit=1)[0]
    if "?" in after or _UNSURE.search(before + after) or _ANOTHER_TIME.search(before + after):
        return False
    return is_headline or found["ending"] != "ed" or bool(_NOW.search(before + after))
