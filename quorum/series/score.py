"""The confluence score: a weighted mean of named signals. The log shows how much each signal contributed."""

from collections.abc import Iterable, Sequence
from functools import reduce
from math import inf
from operator import add
from typing import Any

from quorum.series.define import Bar, Series, built_in, single


def confluence(*unnamed: object, **signals: Any) -> Any:
    """Weighted mean of several named signals, each clipped to the range from -1 to 1.

    The log shows how much each signal contributed to the score.

    Args:
        *unnamed: Not allowed, because every signal needs a name.
        **signals: A series, which has the weight 1, or a pair of a series and its weight.

    Returns:
        A score from -1 to 1.

    Raises:
        TypeError: A signal has no name, or is not a series.
        ValueError: A weight is negative, or all weights are 0.

    Example:
        confluence(structure=(market_structure().trend, 2), sweep=recent(10, liquidity_sweep()))
    """
    pairs = [each if isinstance(each, tuple) else (each, 1.0) for each in signals.values()]
    if unnamed or not pairs or any([isinstance(part, Series) for part in pair] != [True, False] for pair in pairs):
        raise TypeError("confluence takes named series, with or without a weight: confluence(trend=(a, 2), sweep=b)")
    paths = tuple(path for name in signals for path in (name, f"{name}.weight"))
    return Series("score", (paths, *(part for pair in pairs for part in pair)))


def score_and_shares(arguments: Sequence[Any]) -> tuple[Series, dict[str, Series]]:
    """Build the series of a `confluence` (a weighted mean of signals), and of each signal's contribution, by name.

    `arguments` are those of the series that `confluence` returned. Raises ValueError if a weight is negative or not
    finite, or if all weights are 0.
    """
    names = arguments[0][::2]
    signals = arguments[1::2]
    weights = arguments[2::2]
    if not all(isinstance(weight, int | float) and 0 <= weight < inf for weight in weights) or not any(weights):
        raise ValueError("the weights of a confluence must be 0 or more, and not all 0; to invert a signal, negate it")
    votes = [_vote(single(signal), float(weight)) for signal, weight in zip(signals, weights, strict=True)]
    whole = reduce(add, map(float, weights))  # added in the order of the votes, so rounding cannot take a score past 1
    return reduce(add, votes) / whole, {name: vote / whole for name, vote in zip(names, votes, strict=True)}


@built_in(stored_as="quorum.series.score._vote")
def _vote(bar: Bar, last: float, signal: float, weight: float) -> float:
    return weight * max(-1.0, min(1.0, signal))


def in_words(shown: Iterable[tuple[str, float]]) -> str:
    """Format a rule's (name, value) pairs for the log, as in `strength 28.5, score 0.5 (bullish: trend +0.50)`.

    A name such as `score.trend` is one signal's contribution to the value named `score`.
    """
    texts = {}
    shares = dict[str, dict[str, float]]()
    for path, value in shown:
        name, _, signal = path.partition(".")
        if signal:
            shares.setdefault(name, {})[signal] = value
        else:
            texts[name] = f"{name} {value + 0.0:.6g}"
    for name, own in shares.items():
        texts[name] += f" ({_by_side(own)})"
    return ", ".join(texts.values())


def _by_side(shares: dict[str, float]) -> str:
    groups: dict[str, list[str]] = {"bullish": [], "bearish": [], "neutral": []}
    for name, share in shares.items():
        signal = name.replace("_", " ")
        if share > 0.0:
            group = "bullish"
        elif share < 0.0:
            group = "bearish"
        else:
            group = "neutral"
        groups[group].append(f"{signal} {share:+.2f}" if share else signal)
    return "; ".join(f"{group}: {', '.join(signals)}" for group, signals in groups.items() if signals)
