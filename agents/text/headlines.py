"""Decides whether one headline tells the same story as another.

An embedding finds the topic, but hardly changes with "not", another coin or another amount. So headlines must also
agree in stance, names and numbers. In doubt they differ. Logs depend on the lists here, so they never change.

A *stance* is what a word asserts: a kind of claim such as `hack`, a direction such as `up`, a negation or a doubt.
"""

import re
from collections.abc import Sequence
from functools import lru_cache

import msgspec

from quorum.agents.text.lexicon import CLAIMS, NEGATIVE, POSITIVE, claims_in, words
from quorum.agents.text.meaning import embed, normalized
from quorum.agents.text.similarity import are_similar
from quorum.agents.text.table import embedding_table

MAX_CACHED_WORDS = 16_384
MAX_CHARS = 400
"""Number of characters that are compared. A longer text may say anything after them, so it is no retelling."""

_WORDS_BY_STANCE = {kind: stance_words for kind, stance_words in CLAIMS.items() if kind not in {"crash", "surge"}} | {
    kind: frozenset(stance_words.split())
    for kind, stance_words in {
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
_STANCE_BY_WORD = {word: kind for kind, stance_words in _WORDS_BY_STANCE.items() for word in sorted(stance_words)}
_TWO_PARTY_STANCES = ("purchase", "charge", "buy", "sell", "ban", "rejection", "up", "down")
"""Stances in which the order of the names says who did it to whom."""
_OPPOSITE_STANCES = ({"up", "down"}, {"buy", "sell"}, {"approval", "rejection"}, {"approval", "ban"})
"""If a headline takes both stances of a pair, their order says which belongs to what."""
_NAME_BY_SPELLING = {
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
_ORDINARY_WORDS = frozenset(
    "new bank central finance world ceo bill ministry minister court tech war president chief usd rt crypto"
    " cryptocurrency blockchain defi altcoin stablecoin metaverse decentralized unveil volatility".split()
)
"""Frequent words that the table lacks or takes for names."""
_ZEROS_BY_SCALE = {"k": 3, "thousand": 3, "m": 6, "million": 6, "b": 9, "bn": 9, "billion": 9, "t": 12, "trillion": 12}
_DIGITS_BY_NUMBER_WORD = {
    word: str(n) for n, word in enumerate("zero one two three four five six seven eight nine ten".split())
}
_TOKEN = re.compile(rf"(\B-)?([0-9][0-9,]*)(?:\.([0-9]+))?(?: ?({'|'.join(_ZEROS_BY_SCALE)})\b)?|([a-z]+)", re.ASCII)
_NEGATED_VERB = re.compile("[a-z]+n['\u2019]t")
_SENTENCE_END = re.compile(r"(?<!\b[a-z])(?<!\b(?:co|mr|ms|dr|vs))(?<!\b(?:inc|ltd))(?<!\bcorp)[.!]\s")
_REFUTING_WORD = re.compile(r"\b(?:false|fake|hoax|untrue|debunk|refute)")
"""Words that deny what another sentence says."""
_UNKNOWN_CHARACTER = re.compile("[^\x00-\xbf\u2010-\u20cf]")
"""Other scripts and emoji, of which the table knows nothing."""


class HeadlineFeatures(msgspec.Struct, frozen=True, kw_only=True):
    """The features by which headlines are compared: a topic vector, claims and their direction, names and numbers."""

    vector: bytes
    """The embedding, which stands for the topic."""
    stances: tuple[str, ...]
    """Kinds of claims, directions, negations and doubts, sorted."""
    names: tuple[str, ...]
    """Names and unknown words, in the order of the text."""
    numbers: tuple[str, ...]
    words: tuple[str, ...]
    is_complete: bool
    """Whether the features cover the whole text. They don't if it is too long, or has emoji or other scripts."""


def features_of(headline: str) -> HeadlineFeatures:
    """Return the topic, stances, names and numbers of a post or a headline, for comparing it with others."""
    if len(headline) > MAX_CHARS:  # long keys would make the cache too large
        return _extract_features(headline)
    return _extract_features_cached(headline)


def _extract_features(headline: str) -> HeadlineFeatures:
    """Return a headline's embedding, names, numbers and stances: what it asserts, such as `up`, `hack` or `not`."""
    full_text = normalized(headline)
    text = full_text[:MAX_CHARS]

    # "Isn't" must count as "not", and "U.S." as one name.
    spelled_out = _NEGATED_VERB.sub("not", text).replace("u.s.", "us ")
    tokens = _TOKEN.findall(spelled_out)

    stances = ["maybe"] if "?" in text else []
    names = []
    numbers = []
    # A token is either a word or a number, such as "-1.5m" with its sign, digits, fraction and scale.
    for sign, digits, fraction, scale, word in tokens:
        if digits or word in _DIGITS_BY_NUMBER_WORD:
            numbers.append(sign + _canonical_number(digits or _DIGITS_BY_NUMBER_WORD[word], fraction, scale))
        elif stance := _stance_of(word):
            stances.append(stance)
        elif name := _proper_name_of(word):
            names.append(name)

    return HeadlineFeatures(
        vector=embed(text),
        stances=tuple(sorted(set(stances))),
        names=tuple(dict.fromkeys(names)),
        numbers=tuple(numbers),
        words=tuple(word for *_, word in tokens if word),
        is_complete=text == full_text and not _UNKNOWN_CHARACTER.search(text),
    )


_extract_features_cached = lru_cache(8_192)(_extract_features)


def is_retelling(earlier: HeadlineFeatures, new: HeadlineFeatures, min_similarity_pct: int) -> bool:
    """Return whether a new headline only repeats an earlier one: same topic and stance, and no new name or number."""
    return adds_nothing(earlier, new) and are_similar(new.vector, [earlier.vector], min_similarity_pct)[0]


def adds_nothing(earlier: HeadlineFeatures, new: HeadlineFeatures) -> bool:
    """Return whether a new headline asserts the same as an earlier one, and adds no name or number."""
    # A headline that was not read in full, because of its length or its script, may say anything.
    if not (earlier.is_complete and new.is_complete):
        return False
    if may_differ(earlier, new):
        return False
    return not (_has_extra(new.names, earlier.names) or _has_extra(new.numbers, earlier.numbers))


def may_differ(
    one: HeadlineFeatures, other: HeadlineFeatures, *, by_one_word: bool = True, by_numbers: bool = False
) -> bool:
    """Return whether two headlines may say different things, however similar they look.

    A stance is what a headline asserts, such as `up`, `hack` or `not`. With `by_one_word`, a single replaced word makes
    a difference. With `by_numbers`, different numbers do so even in headlines without a stance.
    """
    if one.stances != other.stances or _both_have_extra(one.names, other.names):
        return True

    # Some accounts post nothing but the latest price. If their numbers counted, every such post would be news.
    numbers_matter = by_numbers or bool(one.stances)
    if numbers_matter and _both_have_extra(one.numbers, other.numbers):
        return True

    # The word lists cannot contain every pair of opposites, and a single replaced word is often the news.
    if by_one_word and len(one.words) == len(other.words):
        replaced_words = sum(word != other_word for word, other_word in zip(one.words, other.words, strict=True))
        if replaced_words == 1:
            return True

    # "A rises, B falls" differs from "A falls, B rises" only in which of two opposite stances comes first.
    for opposites in _OPPOSITE_STANCES:
        if opposites.issubset(one.stances) and _first_stance(one, opposites) != _first_stance(other, opposites):
            return True

    # "A buys B" differs from "B buys A" only in the order of the names.
    common_names_in_one = [name for name in one.names if name in other.names]
    common_names_in_other = [name for name in other.names if name in one.names]
    are_names_swapped = common_names_in_one != common_names_in_other
    return are_names_swapped and any(stance in _TWO_PARTY_STANCES for stance in one.stances)


def numbers_in(headline: str) -> list[str]:
    """Return the signed numbers that a headline has in digits, spelled so that equal values are equal strings."""
    tokens = _TOKEN.findall(headline[:MAX_CHARS].lower())
    return [sign + _canonical_number(digits, fraction, scale) for sign, digits, fraction, scale, _ in tokens if digits]


def doubts_in(text: str) -> tuple[str, ...]:
    """Return the market-moving claims that a text denies or doubts, sorted, as in `("maybe ban", "not hack")`.

    A claim is denied or doubted if a word such as "not" or "might" stands in the same sentence.
    """
    # "Isn't" counts as "not", and a question as a doubt.
    text = _NEGATED_VERB.sub("not", text.lower()).replace("?", " might. ")
    # A word such as "hoax" denies the claims of other sentences too.
    has_refuting_word = _REFUTING_WORD.search(text) is not None

    doubted_claims = set[str]()
    for sentence in _SENTENCE_END.split(text):
        sentence_words = words(sentence)
        for claim in claims_in(sentence_words):
            qualifiers = {"not", "maybe"}.intersection(map(_stance_of, sentence_words))
            if has_refuting_word:
                qualifiers.add("not")
            doubted_claims.update(f"{qualifier} {claim}" for qualifier in sorted(qualifiers))
    return tuple(sorted(doubted_claims))


@lru_cache(MAX_CACHED_WORDS)
def _stance_of(word: str) -> str:
    """Return what a word asserts, such as `up` for "rising", or an empty string."""
    return next((_STANCE_BY_WORD[stem] for stem in _possible_stems(word) if stem in _STANCE_BY_WORD), "")


def _first_stance(headline: HeadlineFeatures, among: set[str]) -> str:
    """Return which of these stances comes first in a headline, or an empty string if it has none of them."""
    return next((stance for stance in map(_stance_of, headline.words) if stance in among), "")


def _has_extra(tokens: Sequence[str], others: Sequence[str]) -> bool:
    """Return whether `tokens` has a name or a number that `others` lacks."""
    return any(token not in others for token in tokens)


def _both_have_extra(one: Sequence[str], other: Sequence[str]) -> bool:
    """Return whether both lists have a name or a number that the other lacks, so that neither is merely shorter."""
    return _has_extra(one, other) and _has_extra(other, one)


def _possible_stems(word: str) -> list[str]:
    """Return an English word, followed by the base forms of which it may be a plural or a tense."""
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


@lru_cache(MAX_CACHED_WORDS)
def _proper_name_of(word: str) -> str:
    """Return the name that a word stands for, such as "bitcoin" for "btc", or an empty string for an ordinary word."""
    for stem in _possible_stems(word):
        if stem in _NAME_BY_SPELLING:
            return _NAME_BY_SPELLING[stem]

        row = embedding_table().rows.get(stem)
        is_common_in_table = row is not None and not embedding_table().is_name[row]
        if is_common_in_table or stem in _ORDINARY_WORDS or stem in POSITIVE or stem in NEGATIVE:
            return ""

    # An unknown word counts as a name. In doubt, two headlines then differ, and no news is discarded as a duplicate.
    return word


def _canonical_number(digits: str, fraction: str, scale: str) -> str:
    """Return one spelling for equal numbers: "1500000" for 1.5M, 1.50 million and 1,500,000."""
    # The scale moves the decimal point to the right.
    zeros = _ZEROS_BY_SCALE.get(scale, 0)
    fraction = fraction.ljust(zeros, "0")
    whole_number = int(digits.replace(",", "") + fraction[:zeros])
    return f"{whole_number}.{fraction[zeros:]}".rstrip("0").rstrip(".")
