"""Decides whether one headline tells the same story as another.

An embedding finds the topic, but hardly changes with "not", another coin or another amount. So headlines must also
agree in stance, names and numbers. In doubt they differ. Logs depend on the lists here, so they never change.
"""

import re
from collections.abc import Sequence
from functools import lru_cache

import msgspec

from quorum.agents.text.lexicon import CLAIMS, NEGATIVE, POSITIVE, claims_in, words
from quorum.agents.text.meaning import embed, normalized
from quorum.agents.text.similarity import are_similar
from quorum.agents.text.table import embedding_table

WORDS_REMEMBERED = 16_384
MAX_CHARS = 400
"""Number of characters that are compared. A longer text may say anything after them, so it is no retelling."""

_STANCES = {kind: listed for kind, listed in CLAIMS.items() if kind not in {"crash", "surge"}} | {
    kind: frozenset(listed.split())
    for kind, listed in {
        "not": "no not never none nor neither cannot without unable unlikely fail false fake hoax untrue debunk refute",
        "maybe": "may might could if rumor rumour unconfirmed consider mull weigh propose proposal seek apply urge",
        "undone": "lift reverse overturn repeal revoke retract dismiss resume restore reopen recover return refund",
        "stopped": "stop end cancel scrap abandon halt suspend pause close shut quit exit leave resign remove block",
        "delayed": "delay postpone defer",
        "up": "up rise rose gain jump climb rally high higher above top increase raise hike grow beat exceed bullish"
        " upgrade strong soar surge skyrocket rebound inflow profit win won",
        "down": "down fall fell drop dip slide sink slump low lower below decrease decline cut reduce shrink miss"
        " bearish downgrade weak crash plunge plummet collapse tumble outflow loss lose lost",
        "buy": "buy bought purchase accumulate long",
        "sell": "sell sold sale dump offload short",
    }.items()
}
_STANCE_OF = {word: kind for kind, listed in _STANCES.items() for word in sorted(listed)}
_TWO_PARTIES = ("purchase", "charge", "buy", "sell", "ban", "rejection", "up", "down")
"""Stances in which the order of the names says who did it to whom."""
_OPPOSITES = ({"up", "down"}, {"buy", "sell"}, {"approval", "rejection"}, {"approval", "ban"})
"""If a headline takes both stances of a pair, their order says which belongs to what."""
_NAME_OF = {
    word: group.split("/")[0]
    for group in (
        "bitcoin/btc/xbt ethereum/eth/ether ripple/xrp solana/sol cardano/ada dogecoin/doge litecoin/ltc tether/usdt"
        " avalanche/avax polygon/matic polkadot/dot chainlink/link stellar/xlm cosmos/atom dash waves near maker"
        " compound curve circle optimism gold silver oil gas dollar euro yen yuan meta visa shell target alphabet fed"
        " sec us/usa/america/american uk/britain/british eu/europe/european china/chinese russia/russian india/indian"
        " japan/japanese korea/korean canada/canadian ukraine/ukrainian nft etf"
    ).split()
    for word in group.split("/")
}
"""Names that have several spellings, or that are also ordinary words."""
_ORDINARY = frozenset(
    "new bank central finance world ceo bill ministry minister court tech war president chief usd rt crypto"
    " cryptocurrency blockchain defi altcoin stablecoin metaverse decentralized unveil volatility".split()
)
"""Frequent words that the table lacks or takes for names."""
_ZEROS = {"k": 3, "thousand": 3, "m": 6, "million": 6, "b": 9, "bn": 9, "billion": 9, "t": 12, "trillion": 12}
_COUNTS = {word: str(n) for n, word in enumerate("zero one two three four five six seven eight nine ten".split())}
_TOKEN = re.compile(rf"(\B-)?([0-9][0-9,]*)(?:\.([0-9]+))?(?: ?({'|'.join(_ZEROS)})\b)?|([a-z]+)", re.ASCII)
_NOT = re.compile("[a-z]+n['\u2019]t")
_SENTENCE_END = re.compile(r"(?<!\b[a-z])(?<!\b(?:co|mr|ms|dr|vs))(?<!\b(?:inc|ltd))(?<!\bcorp)[.!]\s")
_REFUTES = re.compile(r"\b(?:false|fake|hoax|untrue|debunk|refute)")
"""Words that deny what another sentence says."""
_UNREAD = re.compile("[^\x00-\xbf\u2010-\u20cf]")
"""Other scripts and emoji, of which the table knows nothing."""


class HeadlineFeatures(msgspec.Struct, frozen=True, kw_only=True):
    """The features by which headlines are compared: a topic vector, claims and their direction, names and numbers."""

    vector: bytes
    stances: tuple[str, ...]
    """Kinds of claims, directions, negations and doubts, sorted."""
    names: tuple[str, ...]
    """Names and unknown words, in the order of the text."""
    numbers: tuple[str, ...]
    words: tuple[str, ...]
    is_complete: bool
    """Whether the whole text could be read."""


def features_of(headline: str) -> HeadlineFeatures:
    """Extract the topic, stance, names and numbers of a post or a headline, for comparing it with others."""
    if len(headline) > MAX_CHARS:  # long keys would fill the memory
        return _features_of(headline)
    return _remembered(headline)


def _features_of(headline: str) -> HeadlineFeatures:
    whole = normalized(headline)
    text = whole[:MAX_CHARS]

    # Each token is a number, a word that takes a stance, a name, or none of these.
    stances = ["maybe"] if "?" in text else []
    names = []
    numbers = []
    tokens = _TOKEN.findall(_NOT.sub("not", text).replace("u.s.", "us "))
    for sign, digits, fraction, scale, word in tokens:
        if digits or word in _COUNTS:
            numbers.append(sign + _number(digits or _COUNTS[word], fraction, scale))
        elif stance := _stance(word):
            stances.append(stance)
        elif name := _name(word):
            names.append(name)
    return HeadlineFeatures(
        vector=embed(text),
        stances=tuple(sorted(set(stances))),
        names=tuple(dict.fromkeys(names)),
        numbers=tuple(numbers),
        words=tuple(word for *_, word in tokens if word),
        is_complete=text == whole and not _UNREAD.search(text),
    )


_remembered = lru_cache(8_192)(_features_of)


def is_retelling(known: HeadlineFeatures, new: HeadlineFeatures, at_least_pct: int) -> bool:
    """Return whether the headline `new` only repeats `known`: same topic, same stance, and no new name or number."""
    return adds_nothing(known, new) and are_similar(new.vector, [known.vector], at_least_pct)[0]


def adds_nothing(known: HeadlineFeatures, new: HeadlineFeatures) -> bool:
    """Return whether the headline `new` takes the same stance as the headline `known`, and adds no name or number."""
    return (
        known.is_complete
        and new.is_complete
        and not may_differ(known, new)
        and not _adds(known.names, new.names)
        and not _adds(known.numbers, new.numbers)
    )


def may_differ(
    one: HeadlineFeatures, other: HeadlineFeatures, *, by_one_word: bool = True, by_numbers: bool = False
) -> bool:
    """Return whether two headlines may say different things, however similar they look.

    `by_one_word` counts a single replaced word, and `by_numbers` other numbers even in a headline without a stance.
    """
    if one.stances != other.stances or _each_adds(one.names, other.names):
        return True

    # Without a stance, other numbers would let through every post of an account that repeats the price.
    if (by_numbers or one.stances) and _each_adds(one.numbers, other.numbers):
        return True

    # No list has all opposites, and a single replaced word is often the news.
    if by_one_word and len(one.words) == len(other.words):
        replaced = sum(a != b for a, b in zip(one.words, other.words, strict=True))
        if replaced == 1:
            return True

    # The same words in another order: "A rises, B falls", or "A buys B".
    if any(_first_of(pair, one) != _first_of(pair, other) for pair in _OPPOSITES if pair.issubset(one.stances)):
        return True
    shared_in_one = [name for name in one.names if name in other.names]
    shared_in_other = [name for name in other.names if name in one.names]
    return shared_in_one != shared_in_other and any(stance in _TWO_PARTIES for stance in one.stances)


def numbers_in(headline: str) -> list[str]:
    """Return the signed numbers that a headline has in digits, each in one spelling."""
    tokens = _TOKEN.findall(headline[:MAX_CHARS].lower())
    return [sign + _number(digits, fraction, scale) for sign, digits, fraction, scale, _ in tokens if digits]


def doubts_in(text: str) -> tuple[str, ...]:
    """Return the kinds of claims that share a sentence with a denial or a doubt, sorted, as in `not hack`."""
    # "Isn't" counts as "not", and a question as a doubt.
    text = _NOT.sub("not", text.lower()).replace("?", " might. ")
    is_refuted = _REFUTES.search(text)

    found = set[str]()
    for sentence in _SENTENCE_END.split(text):
        tokens = words(sentence)
        for kind in claims_in(tokens):
            doubts = {"not", "maybe"}.intersection(map(_stance, tokens))
            if is_refuted:
                doubts.add("not")
            found.update(f"{doubt} {kind}" for doubt in sorted(doubts))
    return tuple(sorted(found))


@lru_cache(WORDS_REMEMBERED)
def _stance(word: str) -> str:
    return next((_STANCE_OF[stem] for stem in _stems(word) if stem in _STANCE_OF), "")


def _first_of(stances: set[str], features: HeadlineFeatures) -> str:
    return next((each for each in map(_stance, features.words) if each in stances), "")


def _adds(known: Sequence[str], new: Sequence[str]) -> bool:
    return any(each not in known for each in new)


def _each_adds(one: Sequence[str], other: Sequence[str]) -> bool:
    return _adds(one, other) and _adds(other, one)


def _stems(word: str) -> list[str]:
    """Return a word, then the words of which it may be a plural or a tense."""
    stems = [word]
    for ending, replacement in (("s", ""), ("es", ""), ("ies", "y"), ("ied", "y"), ("ed", "e"), ("ing", "e")):
        stem = word.removesuffix(ending)
        if stem == word or len(stem) <= 2:  # noqa: PLR2004 - "fed" and "king" have no ending
            continue
        stems.append(stem + replacement)  # "rising" is "rise"
        if replacement == "e":
            stems.append(stem)  # "jumped" is "jump"
            if stem[-1] == stem[-2]:
                stems.append(stem[:-1])  # "dropped" is "drop"
    return stems


@lru_cache(WORDS_REMEMBERED)
def _name(word: str) -> str:
    """Return the name that a word stands for, or an empty string if it is an ordinary word."""
    for stem in _stems(word):
        if stem in _NAME_OF:
            return _NAME_OF[stem]
        row = embedding_table().rows.get(stem)
        if (
            stem in _ORDINARY
            or stem in POSITIVE
            or stem in NEGATIVE
            or (row is not None and not embedding_table().is_name[row])
        ):
            return ""
    return word


def _number(digits: str, fraction: str, scale: str) -> str:
    """Return one spelling for 1.5M, 1.50 million and 1,500,000."""
    zeros = _ZEROS.get(scale, 0)
    fraction = fraction.ljust(zeros, "0")
    return f"{int(digits.replace(',', '') + fraction[:zeros])}.{fraction[zeros:]}".rstrip("0").rstrip(".")
