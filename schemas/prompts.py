"""Prompts: an instruction, and a question with slots for market data and texts.

The slots decide which parts a question has. None contains an id, which means nothing to a model, and would make
identical questions differ.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from functools import lru_cache
from hashlib import sha256
from math import fsum
from typing import Annotated, Literal, NamedTuple

from msgspec import Meta, Struct
from msgspec.structs import replace

from quorum.schemas.book.settings import Count
from quorum.schemas.fields import MAX_NAME_CHARS, MIN_SIZE, UNPRINTABLE_IN_TEXT, Text, as_name

SEPARATOR = "---"
"""The line between the instruction and the question."""
TEXTS = "texts"
"""The slot for quoted texts. Its format lists the details to show with each text."""
BESIDE_A_TEXT = ("source", "age", "score")
SLOTS: dict[str, tuple[str, ...]] = {
    "instrument": ("name",),
    "observed_at": ("age",),
    "close": ("price", "number"),
    "return_since_ask": ("percent", "number"),
    "ema_fast": ("price", "number"),
    "ema_slow": ("price", "number"),
    "rsi": ("number",),
    "atr": ("price", "number"),
    "volatility": ("percent", "number"),
    "drawdown": ("percent", "number"),
    "bars": ("count",),
    "text_count": ("count",),
    "text_sentiment": ("score", "number"),
}
"""Formats by slot; slots are fields of `PricePart`. The first format is the default."""
PRICE_SLOTS = tuple(name for name in SLOTS if name not in ("instrument", "text_count", "text_sentiment"))
"""Slots with market data. A prompt that shows the price needs at least one of them; other prompts cannot use them."""
CANDLES = "candles"
LONGER = "longer"
LINES = (
    "indicators",
    "horizon",
    "costs",
    "rule",
    "account",
    "votes",
    "documents",
    "name",
    "time",
    "market",
    "fundamentals",
)
"""Slots without a format that stand for whole lines."""
DEPENDS_ON = {
    "horizon": "strategy.bias_ttl_min",
    "costs": "fees, shortable",
    "rule": "the rule's side",
    "market": "the book's instruments",
    "documents": "the library",
    "account": "any trade",
    "votes": "any answer",
    "similar trades": "any trade",
}
"""What changes a slot, and so keeps a what-if from reusing recorded answers, besides the data and how it is shown."""
QUESTION = """\
Instrument: {{instrument}}
{{name}}
{{time}}
Last price: {{close}}, {{observed_at}} old, {{return_since_ask}} since the last question
{{horizon}}
{{costs}}

{{candles:12,longer}}

{{candles:20}}

{{indicators}}

{{market}}

{{fundamentals}}

{{documents}}

News and posts, most important first:{{texts}}"""
"""The question of a prompt without its own. In one's own, `{{default}}` stands for it."""
MASKED_LEVEL = 100.0
"""The last price and the mean volume under a mask. One factor for all questions would keep the shape of the chart."""
MAX_SLOTS = 50
DIGEST_CHARS = 12

SLOT = re.compile(r"\{\{ *([^{}:]*?) *(?:: *([^{}]*?) *)?\}\}")
_CANDLES = re.compile(r"([1-9][0-9]?|100)(,[^,]+){0,2}")
_BRACES = re.compile(r"\{\{|\}\}")
_UNPRINTABLE = re.compile(UNPRINTABLE_IN_TEXT)


class Prompt(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A custom prompt. It is stored in the book, so that a run can be repeated without the original file."""

    name: Annotated[str, Meta(pattern=r"^[a-z0-9][a-z0-9-]{0,62}$")]
    version: Count
    """Must change when the text does."""
    shows: Annotated[tuple[Literal["price", "texts"], ...], Meta(min_length=1)] = ("price", "texts")
    """What the model sees. Texts that are not shown are left out of the request as well."""
    text: Text
    """The instruction, then a line `---`, then the question."""

    @property
    def digest(self) -> str:
        """A hash of the prompt's `text` and `shows`, as 12 hex digits."""
        return digest_of(self.shows, self.text)

    @property
    def id(self) -> str:
        """Identifier of the prompt in questions to models: name, version and digest."""
        return f"{self.name}@{self.version}#{self.digest}"

    def with_question_of(self, other: Prompt) -> Prompt:
        """Return this prompt with another's question, unless it has its own or shows other data."""
        question = parts_of(other.text)[1]
        if parts_of(self.text)[1] or not question or self.shows != other.shows:
            return self
        return replace(self, text=f"{self.text}\n{SEPARATOR}\n{question}")

    def wrong(self) -> Iterator[str]:
        """Yield the errors in the prompt."""
        return (f"prompt {self.name}@{self.version} {wrong}" for wrong in wrong_with(self.shows, self.text))


class Slot(NamedTuple):
    """A `{{...}}` placeholder in a custom prompt, such as `{{candles}}`, with its name and its format."""

    name: str
    format: str
    """For `texts`: the details to show with each text, separated by commas."""

    @property
    def is_expression(self) -> bool:
        """Whether this placeholder names an indicator or a series, such as `rsi(14)`."""
        return "(" in self.name

    def __str__(self) -> str:
        """Return what stands between its braces."""
        return f"{self.name}:{self.format}" if self.format else self.name


def mask_factors(last_price: float, volumes: Sequence[float]) -> tuple[float, float]:
    """Return the factors (for prices, for volumes) that hide the real level of candles from a model.

    They scale the last price and the mean volume to `MASKED_LEVEL`. Without volume, the second factor is 0.
    """
    total = fsum(volumes)
    return MASKED_LEVEL / abs(last_price or 1.0), MASKED_LEVEL * len(volumes) / total if total >= MIN_SIZE else 0.0


@lru_cache(32)
def slots_of(text: str) -> tuple[Slot, ...]:
    """Return the distinct `{{...}}` placeholders in a prompt's question, in order of appearance."""
    return tuple(dict.fromkeys(map(slot_of, SLOT.finditer(parts_of(text)[1] or QUESTION))))


def parts_of(text: str) -> tuple[str, str]:
    """Return the instruction and the question of a prompt. The question is empty if the built-in one is used."""
    instruction, _, question = text.partition(f"\n{SEPARATOR}\n")
    return instruction.strip(), SLOT.sub(lambda x: QUESTION if x[1] == "default" else x[0], question.strip())


def slot_of(match: re.Match[str]) -> Slot:
    """Parse a `{{...}}` placeholder that the pattern `SLOT` has matched. A missing format gets its default."""
    name = match[1]
    columns = match[2]
    if "(" in name:
        return Slot(match[0][2:-2].strip(), "")
    if name == CANDLES:
        return Slot(name, ",".join(map(str.strip, (columns or "20").split(","))))
    if name == TEXTS:
        return Slot(name, ",".join(map(str.strip, ("source,age" if columns is None else columns).split(","))))
    return Slot(name, SLOTS.get(name, ("",))[0] if columns is None else columns)


def digest_of(shows: Collection[str], text: str) -> str:
    """Return a prompt's hash, as 12 hex digits. `shows` names the data that it includes: `price`, `texts` or both."""
    return sha256(" ".join([*sorted(shows), text]).encode()).hexdigest()[:DIGEST_CHARS]


def wrong_with(shows: Collection[str], text: str) -> Iterator[str]:
    """Yield the errors in a custom prompt's text, each as the end of a sentence, such as "has no instruction: ...".

    `shows` names the data that the prompt includes: `price`, `texts` or both.
    """
    instruction, question = parts_of(text)
    unprintable = _UNPRINTABLE.search(text)
    if unprintable:
        yield f"holds the control character {unprintable[0]!r}"
    if not instruction:
        yield "has no instruction: what the model is to do stands first"
    if SLOT.search(instruction) or _BRACES.search(instruction):
        yield f"has a slot in its instruction; slots stand in the question, below a line {SEPARATOR}"
    if f"\n{SEPARATOR}\n" in f"\n{question}\n":
        yield f"has more than one line {SEPARATOR}; one parts the instruction from the question"
    if question:
        yield from _wrong_with_slots(shows, question)
    elif not {"price", TEXTS}.issubset(shows):
        yield "has no question of its own, and the usual one shows price and texts"


def _wrong_with_slots(shows: Collection[str], question: str) -> Iterator[str]:
    slots = [slot_of(match) for match in SLOT.finditer(question)]
    names = Counter(slot.name for slot in slots)
    for slot in slots:
        yield from _wrong_with_slot(slot)
    if len(set(slots)) > MAX_SLOTS or any(str(slot) != as_name(str(slot)) for slot in slots):
        yield f"may have {MAX_SLOTS} different slots, each on one line of {MAX_NAME_CHARS} characters at most"
    if _BRACES.search(SLOT.sub("", question)):
        yield "has braces that are no slot; a slot is written {{close}} or {{close:price}}"
    if TEXTS in shows and names[TEXTS] != 1:
        yield "shows texts, so its question has the slot {{texts}} once"
    if TEXTS not in shows and names[TEXTS]:
        yield "has the slot {{texts}}, and `shows` does not name texts"
    priced = [
        slot.name
        for slot in slots
        if slot.name in (*PRICE_SLOTS, CANDLES, "indicators", "market") or slot.is_expression
    ]
    if "price" in shows and not priced:
        yield "shows the price, so its question has a slot of it, as {{close:price}}"
    if "price" not in shows and priced:
        yield f"has the slot {{{{{priced[0]}}}}}, and `shows` does not name price"


def _wrong_with_slot(slot: Slot) -> Iterator[str]:
    if slot.name == TEXTS:
        columns = slot.format.split(",")
        if not set(columns).issubset(BESIDE_A_TEXT) or len(set(columns)) < len(columns):
            yield f"has the format {slot.format!r} of {{{{texts}}}}, which takes some of {', '.join(BESIDE_A_TEXT)}"
    elif slot.name == CANDLES:
        if not _CANDLES.fullmatch(slot.format):
            yield f"has {{{{{slot}}}}}; write a count up to 100, then a timeframe and an instrument, as in 10,1d,SPY"
    elif slot.name in LINES or slot.is_expression:
        if slot.format:
            yield f"has the format {slot.format!r} of {{{{{slot.name}}}}}, which takes none"
    elif slot.name not in SLOTS:
        known = ", ".join((*SLOTS, TEXTS, CANDLES, *LINES, "default"))
        yield f"has the unknown slot {{{{{slot.name}}}}}; there are {known}, and indicators such as sma(200)"
    elif slot.format not in SLOTS[slot.name]:
        yield f"has the format {slot.format!r} of {{{{{slot.name}}}}}, which takes {' or '.join(SLOTS[slot.name])}"
