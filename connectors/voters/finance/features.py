"""Features of a headline for the `finance` voter: its words, word pairs, and which figures move in which direction.

Extraction is pure and exact. A feature is a string that identifies its trained weight, and each text has a feature at
most once.
"""

import re
from collections.abc import Iterator, Sequence
from fractions import Fraction
from itertools import pairwise
from typing import NamedTuple

from quorum.connectors.voters.finance.words import BAD, BETTER, COMPARE, DENY, DOWN, GOOD, MAGNITUDES, UP, WORSE

MAX_CHARS = 2000
"""Number of characters read of a text. A headline ends well before that."""
REACH = 7
"""Maximum distance in words between a direction and the figure that moves, or between two compared numbers."""
DENIED = 3
"""Number of words after a negation that it inverts."""
YEARS = range(1980, 2041)
"""Plain numbers in this range are years, not figures."""
COUNTED = 2
"""Maximum count per kind of sign; more add no information."""

_LINK = re.compile(r"(?:https?:|www\.)\S*|@\w+", re.ASCII)
_TOKEN = re.compile(
    r"(?P<ticker>\$[a-z][a-z._]*)"
    r"|(?P<sign>(?<![\w.])[+-])?\s?(?P<money>[$€£]|\b(?:eur|usd))?\s?(?P<digits>\d+(?:,\d{3})*(?:\s?\.\d+)?)"
    r"\s?(?P<unit>%|(?:pct|percent|k|thousand|m|mn|mln|million|mm|b|bn|bln|billion|t|tn|trillion)\b)?"
    r"|(?P<word>[a-z]+(?:-[a-z]+)*)"
    r"|(?P<stop>[!?;:]|[.,](?=\s|$))",
    re.ASCII,
)


class WordToken(NamedTuple):
    """A lower-case word, or the pattern of a number (`+#%`) with its value."""

    word: str
    value: Fraction | None = None


def tokens(text: str) -> list[WordToken]:
    """Split a text into words, number patterns, `$t` for tickers, and punctuation. Links and handles are left out."""
    plain = _LINK.sub(" ", text[:MAX_CHARS].lower().replace("\u2019", "'").replace("n't", " not").replace("'s", ""))
    return [_token(match) for match in _TOKEN.finditer(plain)]


def _token(match: re.Match[str]) -> WordToken:
    if match["digits"] is None:
        return WordToken("$t" if match["ticker"] else match["word"] or match["stop"])
    unit = match["unit"] or ""
    value = Fraction(re.sub(r"[\s,]", "", match["digits"])) * MAGNITUDES.get(unit, 1)
    if not (unit or match["money"] or match["sign"] or "," in match["digits"]) and value in YEARS:
        return WordToken("#year")
    percent = "%" if unit in {"%", "pct", "percent"} else ""
    return WordToken(f"{match['sign'] or ''}{'$' if match['money'] and not percent else ''}#{percent}", value)


def features(text: str) -> list[str]:
    """Return the features of a text without duplicates, in a fixed order."""
    text_tokens = tokens(text)
    words = [token.word for token in text_tokens]
    found = [*words, *(f"{a} {b}" for a, b in pairwise(["^", *words, "^"]))]
    signs = [*_judged(words), *_moved(words), *_compared(text_tokens)]
    found += signs
    found += _balance(signs)
    return list(dict.fromkeys(found))


def _judged(words: Sequence[str]) -> Iterator[str]:
    """Yield signs for words that judge something good or bad."""
    for i, word in enumerate(words):
        if word in BETTER:
            kind = "good"
        elif word in WORSE:
            kind = "bad"
        else:
            kind = ""
        if kind:
            yield f"={'!' if _denied(words, i) else ''}{kind}"
        elif word.startswith(("+#", "-#")):
            yield f"={word[0]}{word[-1]}"


def _moved(words: Sequence[str]) -> Iterator[str]:
    """Yield which kind of figure moves in which direction: `=good~up`, or `=~up` if no figure is near."""
    for i, word in enumerate(words):
        if word in UP:
            way = "up"
        elif word in DOWN:
            way = "down"
        else:
            way = ""
        if way:
            yield f"={'!' if _denied(words, i) else ''}{_figure(words, i)}~{way}"


def _compared(text_tokens: Sequence[WordToken]) -> Iterator[str]:
    """Yield comparisons with an earlier number: `13.1 mn, from 12.5 mn` is up, `from 13 to 12` is down."""
    words = [token.word for token in text_tokens]
    for i, word in enumerate(words):
        if word not in COMPARE:
            continue
        then = _number(text_tokens, range(i + 1, min(i + REACH, len(text_tokens))))
        if then is None:
            continue
        if word == "from" and words[then + 1 : then + 2] == ["to"]:
            now = _number(text_tokens, range(then + 2, min(then + 4, len(text_tokens))), words[then])
        else:
            now = _number(text_tokens, range(i - 1, max(i - REACH - 1, -1), -1), words[then])
        a = None if now is None else text_tokens[now].value
        b = text_tokens[then].value
        if now is not None and a is not None and b is not None and a != b:
            yield f"={_figure(words, min(now, then))}#{'up' if a > b else 'down'}"


def _number(text_tokens: Sequence[WordToken], places: range, shape: str = "") -> int | None:
    """Return the first position of a number, or of a number in the same unit if `shape` is given."""
    for i in places:
        if text_tokens[i].value is not None and (not shape or text_tokens[i].word.lstrip("+-") == shape.lstrip("+-")):
            return i
    return None


def _figure(words: Sequence[str], i: int) -> str:
    """Return whether a rise of the nearest figure is good or bad. Figures before the position take precedence."""
    for places in (range(i - 1, max(i - REACH - 1, -1), -1), range(i + 1, min(i + REACH, len(words)))):
        for j in places:
            if words[j] in ".;:!?":
                break
            if words[j] in BAD or words[j] in GOOD:
                return "bad" if words[j] in BAD else "good"
    return ""


def _denied(words: Sequence[str], i: int) -> bool:
    return any(word in DENY for word in words[max(i - DENIED, 0) : i])


POSITIVE = frozenset("=good =!bad =+# =+% =good~up =bad~down =good#up =bad#down =~up =#up =!good~down =!bad~up".split())
NEGATIVE = frozenset(
    "=bad =!good =-# =-% =good~down =bad~up =good#down =bad#up =~down =#down =!good~up =!bad~down".split()
)


def _balance(signs: Sequence[str]) -> Iterator[str]:
    """Count the positive and the negative signs, and yield which are in the majority."""
    up = sum(sign in POSITIVE for sign in signs)
    down = sum(sign in NEGATIVE for sign in signs)
    yield f"=p{min(up, COUNTED)}"
    yield f"=n{min(down, COUNTED)}"
    if up > down:
        yield "=more+"
    elif down > up:
        yield "=more-"
    else:
        yield "=even"
    if up and not down:
        yield "=only+"
    if down and not up:
        yield "=only-"
