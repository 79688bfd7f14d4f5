"""Splits examples so that nothing in a later split can be learned from an earlier one.

Examples with a time are split by it, as `reports.purging` says. Where two splits share a prompt or a similar text, the
earlier split loses its example, so that the test is never thinned by what was trained.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

import numpy as np

from quorum.agents.text.similarity import DIMENSIONS, wording_vector
from quorum.connectors.voters.finance.features import tokens
from quorum.market.frame import Floats
from quorum.reports.purging import PURGED, purged_split, start_of_newest
from quorum.research.learning.data.examples import SPLITS, Split, TrainingExample
from quorum.research.learning.data.headlines import split_of

SIMILAR = 0.75
"""Cosine from which two texts are near-duplicates, as for a book with strict defences."""
BLOCK_TEXTS = 1024


def default_starts(examples: Iterable[TrainingExample]) -> tuple[int, int]:
    """Return the default starts of the validation and test sets: the newest 20 % and 10 % of dated
    examples; 0 if none.
    """
    times = sorted(example.at for example in examples if example.at)
    return start_of_newest(times, 0.2) or 0, start_of_newest(times, 0.1) or 0


def split_examples(
    examples: Iterable[TrainingExample], validation_from: int, test_from: int
) -> tuple[dict[Split, list[TrainingExample]], Counter[str]]:
    """Divide examples into training, validation and test sets, and drop those that would leak from one to the next.

    Dated examples are divided at `validation_from` and `test_from`, in ns, and undated ones by a hash of their text.
    Return the sets, each in time order, and the number of dropped examples by reason.
    """
    splits: dict[Split, list[TrainingExample]] = {split: [] for split in SPLITS}
    dropped: Counter[str] = Counter()
    ordered = sorted(examples, key=lambda example: example.at)
    starts = [min(validation_from, test_from), test_from]
    periods = purged_split([example.at for example in ordered], [example.until for example in ordered], starts)
    for example, period in zip(ordered, periods.tolist(), strict=True):
        if not example.prompt:
            dropped["nothing to read"] += 1
        elif not example.at:
            splits[split_of(example.texts[0])].append(example)
        elif period == PURGED:
            dropped["outcome reaches into the next split"] += 1
        else:
            splits[SPLITS[period]].append(example)
    later_prompts: set[str] = set()
    later_texts: list[str] = []
    for split in reversed(SPLITS):
        found = splits[split]
        first = {(each.kind, each.prompt): each for each in reversed(found) if each.prompt not in later_prompts}
        distinct = [each for each in found if first.get((each.kind, each.prompt)) is each]
        leaking = _similar(_texts(distinct), later_texts)
        splits[split] = [each for each in distinct if leaking.isdisjoint(each.texts)]
        dropped["same prompt as another"] += len(found) - len(distinct)
        dropped["text similar to one in a later split"] += len(distinct) - len(splits[split])
        later_prompts.update(each.prompt for each in splits[split])
        later_texts += _texts(splits[split])
    return splits, +dropped


def _texts(examples: Iterable[TrainingExample]) -> list[str]:
    return list(dict.fromkeys(text for example in examples for text in example.texts))


def _similar(texts: Sequence[str], others: Sequence[str]) -> set[str]:
    """Return the texts that are near-duplicates of any of the others. Sums of small integers are exact as floats."""
    if not others:
        return set()
    theirs = _sketches(others)
    their_squares = (theirs * theirs).sum(axis=1)
    found = set[str]()
    for start in range(0, len(texts), BLOCK_TEXTS):
        block = texts[start : start + BLOCK_TEXTS]
        ours = _sketches(block)
        products = ours @ theirs.T
        squares = np.outer((ours * ours).sum(axis=1), their_squares)
        is_alike = (products > 0) & (products * products >= SIMILAR**2 * squares)
        found.update(block[i] for i in np.flatnonzero(is_alike.any(axis=1)).tolist())
    return found


def _sketches(texts: Iterable[str]) -> Floats:
    rows = b"".join(wording_vector([token.word for token in tokens(text)]) for text in texts)
    return np.frombuffer(rows, np.int8).reshape(-1, DIMENSIONS).astype(np.float64)
