"""Read sentences labeled bullish, neutral or bearish, and compute classification metrics.

The sets are in `$QUORUM_DATA/sentiment`. Only the headlines of `twitter_financial_news_train.jsonl` (MIT) may be used
for training, except those selected by `is_held_out`. The other two sets are for non-commercial use, and only for tests.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from tests.support.realdata import REAL_DATA

FOLDER = REAL_DATA / "sentiment"
CLASSES = (1, 0, -1)
NAMES = {1: "bullish", 0: "neutral", -1: "bearish"}
LABELS = {"positive": 1, "bullish": 1, "neutral": 0, "negative": -1, "bearish": -1}


class Labelled(NamedTuple):
    """A text and its class: 1 bullish, 0 neutral, -1 bearish."""

    text: str
    label: int


def headlines(folder: Path = FOLDER) -> list[Labelled]:
    """Read the headlines of both splits."""
    return [Labelled(row["text"], LABELS[row["label"]]) for row in _rows(folder / "twitter_financial_news_train.jsonl")]


def phrasebank(least_agreement_pct: int, folder: Path = FOLDER) -> list[Labelled]:
    """Read the sentences of Financial PhraseBank on which at least this percentage of annotators agree."""
    rows = _rows(folder / "financial_phrasebank.jsonl")
    return [
        Labelled(row["text"], LABELS[row["label"]]) for row in rows if row["min_agreement_pct"] >= least_agreement_pct
    ]


def fiqa(threshold: float, folder: Path = FOLDER) -> list[Labelled]:
    """Read the posts of FiQA; scores of at least `threshold` are bullish, those of at most `-threshold` bearish."""
    return [Labelled(row["text"], leaning(row["score"], threshold)) for row in _rows(folder / "fiqa_posts.jsonl")]


def _rows(path: Path) -> list[dict[str, Any]]:
    return [msgspec.json.decode(line) for line in path.read_bytes().splitlines()]


def leaning(score: float, threshold: float) -> int:
    """Return the class of a score: 1, 0 or -1."""
    if score >= threshold:
        return 1
    return -1 if score <= -threshold else 0


Confusion = dict[tuple[int, int], int]
"""Number of texts by label and answer."""


def confusion(labels: Iterable[int], answers: Iterable[int]) -> Confusion:
    """Count the answers by label."""
    found = Counter(zip(labels, answers, strict=True))
    return {(label, answer): found[label, answer] for label in CLASSES for answer in CLASSES}


def f1(found: Confusion, of: int) -> float:
    """Return the F1 score of a class, or 0 if it occurs neither as a label nor as an answer."""
    marked = sum(count for (label, _), count in found.items() if label == of)
    expected = sum(count for (_, answer), count in found.items() if answer == of)
    return 2.0 * found[of, of] / (marked + expected) if marked + expected else 0.0


def macro_f1(found: Confusion) -> float:
    """Return the unweighted mean of the F1 scores of the three classes."""
    return sum(f1(found, of) for of in CLASSES) / len(CLASSES)


def accuracy(found: Confusion) -> float:
    """Return the share of correct answers."""
    return sum(found[of, of] for of in CLASSES) / max(1, sum(found.values()))


def cut(scores: Sequence[float], threshold: float) -> list[int]:
    """Return the classes of scores."""
    return [leaning(score, threshold) for score in scores]
