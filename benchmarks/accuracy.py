"""Measure how well the offline text voters classify labeled sentences.

Every voter reads all sets of `tests/support/connectors/labelled.py`; the baseline is plain VADER with its authors'
threshold of ±0.05. Prints macro-F1, accuracy, confusion matrices, and the accuracy of `finance` by confidence.
Run it from the repository's root: `python -m benchmarks.accuracy --plot docs/img/accuracy.svg`.
"""

import argparse
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise
from pathlib import Path

import msgspec
from rich.console import Console
from rich.table import Table

from benchmarks.train_finance import out_of_fold
from quorum.connectors.voters.finance.model import FINANCE
from quorum.connectors.voters.lexicons import VADER
from quorum.research.learning.data.headlines import is_held_out
from tests.support.connectors.labelled import (
    CLASSES,
    NAMES,
    Confusion,
    Labelled,
    accuracy,
    confusion,
    cut,
    f1,
    fiqa,
    headlines,
    leaning,
    macro_f1,
    phrasebank,
)

PLAIN = 0.05
"""Threshold recommended by VADER's authors (Hutto and Gilbert 2014)."""
GRID = tuple(part / 50 for part in range(2, 21))
SETS: Mapping[str, Callable[[], list[Labelled]]] = {
    "headlines, held out": lambda: [each for each in headlines() if is_held_out(each.text)],
    "PhraseBank": lambda: phrasebank(50),
    "PhraseBank, 75 % agree": lambda: phrasebank(75),
    "FiQA, neutral under 0.1": lambda: fiqa(0.1),
    "FiQA, neutral under 0.3": lambda: fiqa(0.3),
}
LEVELS = (0.0, 0.5, 0.6, 0.7, 0.8, 0.9, 1.01)
"""Edges of the confidence bins."""
OUT = Console(width=130)


class Found(msgspec.Struct, frozen=True):
    """Result of one reader on one set."""

    of: str
    reader: str
    texts: int
    macro_f1: float
    accuracy: float
    f1: dict[str, float]
    matrix: list[list[int]]
    """Confusion matrix: rows are labels, columns are answers, each in the order bullish, neutral, bearish."""


def readers(texts: Sequence[Labelled]) -> Iterator[tuple[str, list[int]]]:
    """Yield each reader's name and its answers to the texts."""
    vader = [VADER.score(each.text) for each in texts]
    yield "plain VADER", cut(vader, PLAIN)
    yield "vader", cut(vader, VADER.threshold)
    yield "finance", cut([FINANCE.score(each.text) for each in texts], FINANCE.threshold)


def measured() -> Iterator[Found]:
    """Yield the result of every reader on every set."""
    for name, read in SETS.items():
        texts = read()
        for reader, answers in readers(texts):
            yield _found(name, reader, confusion([each.label for each in texts], answers))


def _found(of: str, reader: str, counts: Confusion) -> Found:
    matrix = [[counts[label, answer] for answer in CLASSES] for label in CLASSES]
    by_class = {NAMES[each]: round(f1(counts, each), 4) for each in CLASSES}
    share = round(accuracy(counts), 4)
    return Found(of, reader, sum(counts.values()), round(macro_f1(counts), 4), share, by_class, matrix)


def tuned() -> Iterator[tuple[float, float]]:
    """Yield thresholds for `finance`, each with its macro-F1.

    Uses only the training split, and scores each text with weights from the other folds.
    """
    texts = [each for each in headlines() if not is_held_out(each.text)]
    labels = [each.label for each in texts]
    scores = out_of_fold(texts)
    for threshold in GRID:
        yield threshold, macro_f1(confusion(labels, cut(scores, threshold)))


def _print(found: Sequence[Found]) -> None:
    table = Table(caption="macro-F1 (accuracy in percent)")
    table.add_column("set")
    for reader in _readers(found):
        table.add_column(reader, justify="right")
    for name in SETS:
        matching = [each for each in found if each.of == name]
        cells = (f"{each.macro_f1:.3f} ({100 * each.accuracy:.0f})" for each in matching)
        table.add_row(f"{name} ({matching[0].texts:,})", *cells)
    OUT.print(table)
    table = Table(caption="rows are labels, columns are answers: bullish, neutral, bearish")
    for column in ("set", "reader", "label", *NAMES.values(), "F1"):
        table.add_column(column, justify="left" if column in {"set", "reader", "label"} else "right")
    for each in found:
        for i, (label, row) in enumerate(zip(NAMES.values(), each.matrix, strict=True)):
            first = (each.of, each.reader) if i == 0 else ("", "")
            table.add_row(*first, label, *map(str, row), f"{each.f1[label]:.3f}", end_section=i == len(CLASSES) - 1)
    OUT.print(table)


def _readers(found: Sequence[Found]) -> list[str]:
    return list(dict.fromkeys(each.reader for each in found))


def _print_confidence() -> None:
    table = Table(caption="of `finance`, votes by confidence: number, mean confidence, share correct")
    table.add_column("confidence")
    read = {name: SETS[name]() for name in SETS}
    for name in SETS:
        table.add_column(name, justify="right")
    for low, high in pairwise(LEVELS):
        cells = (_by_confidence(read[name], low, high) for name in SETS)
        table.add_row(f"{low:.1f} to {min(high, 1.0):.1f}", *cells)
    OUT.print(table)


def _by_confidence(texts: Sequence[Labelled], low: float, high: float) -> str:
    votes = []
    for text, label in texts:
        score = FINANCE.score(text)
        sure = FINANCE.confidence(abs(score))
        if low <= sure < high:
            votes.append((sure, leaning(score, FINANCE.threshold) == label))
    if not votes:
        return "none"
    return f"{len(votes)}: {sum(s for s, _ in votes) / len(votes):.2f}, {sum(r for _, r in votes) / len(votes):.2f}"


WIDTH = 640
LEFT = 190
TOP = 56
BAR = 13
GAP = 14
COLOURS = ("#b8b8b8", "#8fb3c0", "#1f6f8b")


def drawn(found: Sequence[Found]) -> str:
    """Return an SVG bar chart of the macro-F1 of each reader on each set."""
    names = _readers(found)
    parts = []
    for i, name in enumerate(names):
        x = 20 + 115 * i
        parts.append(f'<rect x="{x}" y="16" width="12" height="12" fill="{COLOURS[i]}"/>')
        parts.append(f'<text x="{x + 17}" y="26">{name}</text>')
    y = TOP
    for of in dict.fromkeys(each.of for each in found):
        matching = [each for each in found if each.of == of]
        parts.append(f'<text x="{LEFT - 8}" y="{y + len(matching) * BAR / 2 + 4:.0f}" text-anchor="end">{of}</text>')
        for each in matching:
            wide = each.macro_f1 * (WIDTH - 60)
            colour = COLOURS[names.index(each.reader)]
            parts.append(f'<rect x="{LEFT}" y="{y}" width="{wide:.1f}" height="{BAR - 1}" fill="{colour}"/>')
            parts.append(f'<text x="{LEFT + wide + 5:.1f}" y="{y + BAR - 3}" font-size="10">{each.macro_f1:.3f}</text>')
            y += BAR
        y += GAP
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{LEFT + WIDTH}" height="{y + 20}" font-family="sans-serif"'
        f' font-size="12"><rect width="100%" height="100%" fill="white"/>{"".join(parts)}'
        f'<text x="{LEFT}" y="{y + 6}" fill="#777">macro-F1: mean F1 of bullish, neutral, bearish</text></svg>\n'
    )


def main(argv: Sequence[str] | None = None) -> None:
    """Measure, print the tables, and write the requested files."""
    parser = argparse.ArgumentParser(description="Measure the accuracy of the offline voters on labeled sentences.")
    parser.add_argument(
        "--tune",
        action="store_true",
        help="print the accuracy at other thresholds of `finance` (takes a minute)",
    )
    parser.add_argument("--plot", type=Path, metavar="FILE", help="write the first table to this file as an SVG chart")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the figures to this JSON file")
    arguments = parser.parse_args(argv)
    if arguments.tune:
        for threshold, score in tuned():
            print(f"finance at {threshold:.2f}: macro-F1 {score:.4f}")
        return
    found = list(measured())
    _print(found)
    _print_confidence()
    if arguments.plot:
        arguments.plot.write_text(drawn(found), encoding="utf-8")
    if arguments.json:
        arguments.json.write_bytes(msgspec.json.format(msgspec.json.encode(found)) + b"\n")


if __name__ == "__main__":
    main()
