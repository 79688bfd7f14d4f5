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
"""No question can quote more of a text than this."""

_FALL = "crash|collaps|plung|plummet|tumbl|nosediv|crater"
_RISE = "soar|surg|skyrocket"
_MOVE_STEMS = f"{_FALL}|{_RISE}".split("|")
_PRICE = r"(?:(?:stock |share )?prices?|stock|shares)"
_LEGAL_FORM = r",? (?:inc|corp|corporation|co|company|ltd|plc|group|holdings)\b\.?"
_CLAUSE_START = r"(?:^|[^\w\s&] |\b(?:as|while|why|but|breaking|rt) )[$#\"']?"
_SENTENCE_END = re.compile(r"(?<=[.!?])(?<!\binc\.)(?<!\bcorp\.)(?<!\bco\.)(?<!\.\w\.) ")
_NEXT_CLAUSE = re.compile(r"\b(?:after|as|amid|because|following|despite|on (?!\w+day))\b|[;:]|, ")
_CONDITION = re.compile(r"\b(?:if|when|whenever|unless|until|whether|suppose|imagine)\b")
_PRESENT_TIME = re.compile(r"\b(?:today|now|just|breaking|minutes|the hour|this (?:morning|afternoon))\b")
_ANOTHER_TIME = re.compile(
    r"\b(?:(?:year|quarter|month|week|decade)(?:s|ly|end)?|days|sessions|ytd|q[1-4]|since|ago|recent(?:ly)?|lately"
    r"|so far|yesterday|tomorrow|overnight|pre-? ?market|after[- ]hours|(?:extended|late) trading|(?:19|20)\d\d"
    r"|(?:from|off) (?:\S+ ){0,3}(?:highs?|lows?|peak|ath)|(?:mon|tues|wednes|thurs|fri|satur|sun)day"
    r"|january|february|march|april|may|june|july|august|september|october|november|december)\b"
)
_PERCENTAGE = re.compile(
    r",? (?:(?:by|up|down|over|nearly|almost|about|another|more than) ){0,2}[-+]?"
    r"(?P<number>[0-9]{1,4}(?:\.[0-9]+)?) ?(?:%|per ?cent)"
)
_NO_OBJECT = re.compile(
    r"$| ?[^\w\s]| (?:as|after|amid|on|to|below|above|past|now|right now|today|again|\w+ percent)\b"
)


class PriceClaim(NamedTuple):
    """A claim that a price is moving violently."""

    words: str
    """The phrase that makes the claim, such as "bitcoin crashes 20%"."""
    side: int
    """1 for a rise, -1 for a fall."""
    size_pct: float
    """The size of the move, or 0 if the text gives none."""


def mentions_move(folded_text: str) -> bool:
    """Return whether a text has a word for a sharp price move. Without one, `find_price_claim` finds nothing."""
    return any(stem in folded_text for stem in _MOVE_STEMS)


def find_price_claim(
    text: str, instrument_id: str, full_name: str = "", *, is_company: bool = False
) -> PriceClaim | None:
    """Return a text's first claim that an instrument's price is crashing or surging now, or None if it has none.

    Unlike a coin, a company or its product can "crash" or "collapse" without any word about its price.
    """
    move_pattern = _move_pattern(instrument_id, full_name)
    sentences = _SENTENCE_END.split(folded(cleaned(text))[:MAX_READ_CHARS])

    for index, sentence in enumerate(sentences):
        for move in move_pattern.finditer(sentence):
            # A percentage right after the verb, as in "Acme plunges 20%", shows that the verb is about the price.
            percentage = _PERCENTAGE.match(sentence, move.end())
            if not (percentage or _is_about_price(move, is_company=is_company)):
                continue
            if not _is_happening_now(move, is_headline=index == 0):
                continue

            side = -1 if move["fall"] else 1
            if percentage:
                return PriceClaim(move["words"] + percentage.group(), side, float(percentage["number"]))
            return PriceClaim(move["words"], side, size_pct=0.0)
    return None


@lru_cache(4096)
def _move_pattern(instrument_id: str, full_name: str) -> re.Pattern[str]:
    """Build the pattern for a clause such as "Acme's stock is plunging": the instrument, then a verb for a sharp move.

    The group `words` is the whole clause, and `ending` is the verb's ending. `price` matches only if the subject names
    the price or the shares, and `fall` only if the verb is a fall.
    """
    symbol = text_keys_of(instrument_id)[-1].lower()
    names = map(re.escape, (symbol, *names_of(instrument_id, folded(cleaned(full_name)))))

    # The instrument may be written as "$acme", "acme, inc." or "acme (nyse: acme)".
    instrument = rf"[$#]?(?:{'|'.join(names)})(?:{_LEGAL_FORM})?(?: \([^()]{{1,20}}\))?"
    # The subject may be "shares of acme", "acme's stock", or just "acme".
    subject = rf"(?:(?P<price>{_PRICE} (?:of|in) {instrument}|{instrument}(?:['\u2019]s?)? {_PRICE})|{instrument})"
    # Up to three words may precede the verb, as in "has just plunged".
    verb = rf"(?: (?:is|are|has|have|just|now|suddenly)){{0,3}} (?:(?P<fall>{_FALL})|{_RISE})(?P<ending>ing|ed|e?s?)"
    return re.compile(rf"{_CLAUSE_START}(?P<words>(?:the )?{subject}{verb})\b")


def _is_about_price(move: re.Match[str], *, is_company: bool) -> bool:
    """Return whether a clause with a verb such as "soar" or "crash" is about the instrument's price.

    "Acme soars on earnings" is. "Acme crashes the party", "Acme collapses" and "the Acme crash" are not. `move` is a
    match of `_move_pattern`.
    """
    price_subject = move["price"] or ""  # such as "acme shares"; empty if the subject is just "acme"

    # Without an ending, the word is a noun ("the Acme crash"), unless the subject is plural ("Acme shares crash").
    if move["ending"] in ("", "e"):
        return bool(re.search(r"\b(?:shares|prices)\b", price_subject))
    if price_subject:
        return True

    # A company can collapse, and its product can crash, whatever its price does.
    if is_company and move["fall"] in ("crash", "collaps"):
        return False
    # A price move has no object, unlike "crashes the party".
    return bool(_NO_OBJECT.match(move.string, move.end()))


def _is_happening_now(move: re.Match[str], *, is_headline: bool) -> bool:
    """Return whether a sentence reports a price move as a fact of today, and not as a question, a condition or history.

    `move` has matched the subject and the verb, such as "acme plunged".
    """
    # The clause ends where a cause or another clause begins. A date after that is not the move's.
    sentence = move.string
    rest_of_clause, *_ = _NEXT_CLAUSE.split(sentence[move.end() :], maxsplit=1)
    clause = sentence[: move.end()] + rest_of_clause
    if "?" in rest_of_clause or _CONDITION.search(clause) or _ANOTHER_TIME.search(clause):
        return False

    # Below the headline, the past tense usually tells history, unless a word such as "today" says otherwise.
    is_past_tense = move["ending"] == "ed"
    return is_headline or not is_past_tense or bool(_PRESENT_TIME.search(clause))
