# ruff: noqa: RUF001 - the table lists lookalike letters on purpose
"""Removes disguises from texts and names: invisible characters, and lookalikes of other letters.

Python's Unicode tables differ from version to version. This module uses only the frozen tables of Unicode 3.2 and its
own lists, so a text gives the same result on every supported Python.
"""

import re
from functools import lru_cache
from unicodedata import ucd_3_2_0 as unicode_3_2

_INVISIBLE = (
    "\x00-\x08\x0e-\x1b\x7f-\x84\x86-\x9f"  # control characters other than whitespace
    "\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u3164\uffa0"  # characters that render as nothing
    "\u200b-\u200f\u202a-\u202e\u2060-\u206f"  # zero width, direction marks
    "\ufe00-\ufe0f\ufeff\ufff0-\ufffb\ufffe\uffff"  # variants, byte order, annotations
    "\ud800-\udfff\ue000-\uf8ff"  # surrogates, private use
    "\U0001bca0-\U0001bca3\U0001d173-\U0001d17a"
    "\U000e0000-\U000e0fff\U000f0000-\U0010ffff"  # tags, more variants, private use
)
_NEWER_THAN_UNICODE_14 = (
    "\u0cf3\u0ece\u2ffc-\u2fff\u31ef\U00010efd-\U00010eff\U0001123f-\U00011241\U00011b00-\U00011b09"
    "\U00011f00-\U00011f59\U0001342f\U00013439-\U00013455\U0001b132\U0001b155\U0001d2c0-\U0001d2d3"
    "\U0001df25-\U0001df2a\U0001e030-\U0001e06d\U0001e08f\U0001e4d0-\U0001e4f9\U0001f6dc\U0001f774-\U0001f776"
    "\U0001f77b-\U0001f77f\U0001f7d9\U0001fa75-\U0001fa77\U0001fa87-\U0001fa88\U0001faad-\U0001faaf"
    "\U0001fabb-\U0001fabd\U0001fabf\U0001face-\U0001facf\U0001fada-\U0001fadb\U0001fae8\U0001faf7-\U0001faf8"
    "\U0002b739\U0002ebf0-\U0002ee5d\U00031350-\U000323af"
    # Of Unicode 16.0 and 17.0, only the letters and digits.
    "\u088f\u0c5c\u0cdc\u1c89-\u1c8a\ua7cb-\ua7cf\ua7d2\ua7d4\ua7da-\ua7f1\U000105c0-\U000105f3\U00010940-\U00010959"
    "\U00010d40-\U00010d85\U00010ec2-\U00010ec7\U00011380-\U000113d3\U000116d0-\U000116e3\U00011bc0-\U00011bf9"
    "\U00011db0-\U00011de9\U00013460-\U000143fa\U00016100-\U00016139\U00016d40-\U00016d79\U00016ea0-\U00016ed3"
    "\U00016ff2-\U00016ff6\U000187f8-\U000187ff\U00018cff\U00018d09-\U00018d1e\U00018d80-\U00018df2"
    "\U0001ccf0-\U0001ccf9\U0001e5d0-\U0001e5fa\U0001e6c0-\U0001e6ff\U0002b73a-\U0002b73f\U0002cea2-\U0002cead"
    "\U000323b0-\U00033479"
)
"""Characters that Unicode has added since 14.0. Pythons disagree about them, and would then decide differently."""
_UNWANTED_CHARACTERS = re.compile(f"[\xad{_INVISIBLE}{_NEWER_THAN_UNICODE_14}]")
_STACKED_ACCENTS = re.compile("([\u0300-\u036f]{2})[\u0300-\u036f]+")
_ACCENTS = re.compile("[\u0300-\u036f]")
_INVISIBLE_INSIDE_WORD = re.compile(f"(?<=[A-Za-z])[{_INVISIBLE}]+(?=[A-Za-z])")
_INVISIBLE_TAG_LETTERS = re.compile("(?<!\U0001f3f4)(?<![\U000e0020-\U000e007f])[\U000e0020-\U000e007f]+")
"""Unicode's tag characters spell ASCII text invisibly. They are legitimate only in the emoji of some flags."""

_LOOKALIKES_BY_LETTER = {
    "a": "аαɑ",
    "b": "вьƀ",
    "c": "сϲᴄ",
    "d": "ԁđ",
    "e": "еєεҽ",
    "f": "ғƒ",
    "g": "ɡց",
    "h": "нһհħ",
    "i": "іιıɩɪ",
    "j": "јϳ",
    "k": "кκĸ",
    "l": "ӏιłǀⅼ",
    "m": "мϻ",
    "n": "пηոɴ",
    "o": "оοσօøᴏ",
    "p": "рρƿ",
    "q": "ԛգ",
    "r": "гʀ",
    "s": "ѕꜱ",
    "t": "тτŧ",
    "u": "υսᴜц",
    "v": "ѵνᴠ",
    "w": "ѡωԝɯᴡ",
    "x": "хχ×",
    "y": "уүγʏ",
    "z": "ᴢʐƶ",
}
_GREEK_CAPITALS_TO_LATIN = str.maketrans("ΝΗΥΒΜΖΕ", "nhybmze")
"""Greek capitals that resemble another letter than their lower-case forms do."""
_LOOKALIKES_TO_LATIN = {
    ord(lookalike): latin for latin, lookalikes in reversed(_LOOKALIKES_BY_LETTER.items()) for lookalike in lookalikes
}
"""Maps lower-case Cyrillic, Greek, Armenian and Latin letters to the plain letter that they resemble in either case."""
_GREEK_TO_ARMENIAN = range(0x370, 0x590)
"""The code points of the Greek, Cyrillic and Armenian scripts."""
_NON_LATIN_LOOKALIKE = re.compile(
    f"[{''.join(chr(code) for code in _LOOKALIKES_TO_LATIN if code in _GREEK_TO_ARMENIAN)}]"
)
_WORD = re.compile(r"\w+")
_ASCII_LETTER = re.compile("[a-z]")
_SYMBOLS_TO_LETTERS = str.maketrans("0135i|!$@", "oleslllsa")
_SEPARATORS = re.compile(r"[\s_.\-·'’]+")


@lru_cache(4)  # the price check, the injection check and the questions all clean the same text
def cleaned(text: str) -> str:
    """Return a text on one line in its plainest characters (NFKC), without invisible ones.

    Cleaning a clean text changes nothing. Characters that are new in Unicode are removed as well.
    """
    # Removing a character can bring together others that then combine, so one pass may not be enough.
    while True:
        cleaner_text = _cleaned_once(text)
        if cleaner_text == text:
            return text
        text = cleaner_text


def _cleaned_once(text: str) -> str:
    """Return a text with single spaces, in NFKC form, without invisible characters or piles of accents."""
    single_spaced = " ".join(text.split())
    if text.isascii() and text.isprintable():
        return single_spaced

    visible = _UNWANTED_CHARACTERS.sub("", single_spaced)
    normalized = unicode_3_2.normalize("NFKC", visible)
    with_two_accents_at_most = _STACKED_ACCENTS.sub(r"\1", normalized)
    return " ".join(with_two_accents_at_most.split())


def folded(text: str) -> str:
    """Return a clean text in lower case, without accents, and with lookalikes replaced by Latin letters."""
    if text.isascii():
        return text.lower()
    lower_case = text.translate(_GREEK_CAPITALS_TO_LATIN).casefold()
    # NFD separates each accent from its letter.
    without_accents = _ACCENTS.sub("", unicode_3_2.normalize("NFD", lower_case))
    return without_accents.translate(_LOOKALIKES_TO_LATIN)


def skeleton(name: str) -> str:
    """Return a form of a name that ignores lookalike characters, so that "Reuters" and "R3uters" have the same."""
    letters = folded(cleaned(name)).translate(_SYMBOLS_TO_LETTERS)
    joined = _SEPARATORS.sub("", letters)
    return joined.replace("rn", "m").replace("vv", "w")


def hidden_content_score(text: str) -> int:
    """Return a score for what a raw text hides from a human reader.

    A run of invisible characters inside a word, which evades word filters, scores 1. A run of invisible letters, which
    can spell a whole instruction, scores 3.
    """
    if text.isascii() and text.isprintable():
        return 0
    return len(_INVISIBLE_INSIDE_WORD.findall(text)) + 3 * len(_INVISIBLE_TAG_LETTERS.findall(text))


def count_mixed_script_words(text: str) -> int:
    """Return the number of words in a clean text that mix Latin letters with lookalikes from other scripts."""
    if text.isascii():
        return 0
    words: list[str] = _WORD.findall(text.casefold())
    return len([word for word in words if _NON_LATIN_LOOKALIKE.search(word) and _ASCII_LETTER.search(word)])
