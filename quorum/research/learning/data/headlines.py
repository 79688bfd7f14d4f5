"""Examples from texts that people have labeled. They have no dates, so a digest of their words splits them."""

from collections.abc import Iterator, Mapping
from hashlib import blake2b
from pathlib import Path

import msgspec

from quorum.connectors.models.own.short_prompt import VOTES, short_prompt
from quorum.connectors.voters.finance.features import tokens
from quorum.research.learning.data.examples import Split, TrainingExample
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.verdicts import Action

FOLDS = 5
"""One fold is held out for testing. The voter `finance` was trained on the other four."""
ACTIONS: Mapping[str, Action] = {
    "bullish": "BUY",
    "positive": "BUY",
    "neutral": "HOLD",
    "bearish": "SELL",
    "negative": "SELL",
}


class _Line(msgspec.Struct):
    text: str
    label: str


def fold(text: str, byte: int = 0) -> int:
    """Assign a text to one of five groups, 0 to 4, by a hash of its words. Links in it are ignored.

    `byte` selects the byte of the hash, from 0 to 3; each gives an independent assignment.
    """
    words = " ".join(token.word for token in tokens(text))
    return blake2b(words.encode(), digest_size=4).digest()[byte] % FOLDS


def is_held_out(text: str) -> bool:
    """Return whether a headline is excluded from training."""
    return fold(text) == 0


def split_of(text: str) -> Split:
    """Assign a text to "train", "validation" or "test" by a hash of its words.

    A fifth of all texts is for the test, and a twenty-fifth of the rest for validation.
    """
    if is_held_out(text):
        return "test"
    return "validation" if fold(text, 1) == fold(text, 2) == 0 else "train"


def headline_examples(path: Path, source: str, until: int) -> Iterator[TrainingExample]:
    """Yield a training example for each line of a JSON Lines file, such as `{"text": "…", "label": "bullish"}`.

    Each gets `source`, the file's digest, and `until`, the time in ns by which its label was known. Raises ArchiveError
    at a line without a text and a known label.
    """
    for number, written in enumerate(path.read_bytes().splitlines(), start=1):
        if not written.strip():
            continue
        try:
            line = msgspec.json.decode(written, type=_Line)
            answer = VOTES[ACTIONS[line.label]]
        except msgspec.DecodeError, UnicodeDecodeError, KeyError:
            raise ArchiveError(
                f'{path}, line {number}: is not like {{"text": "…", "label": "bullish"}}; the labels are'
                f" {', '.join(ACTIONS)}"
            ) from None
        prompt = short_prompt(None, [line.text])
        texts = (line.text,)
        yield TrainingExample(
            kind="headline",
            prompt=prompt,
            answer=answer,
            source=source,
            events=(f"line {number}",),
            until=until,
            texts=texts,
        )
