"""The answer about a concept follows from the numbers in its prompt, by the definitions in
docs/indicators.md.
"""

import re

import pytest

from quorum.archive.reader.archive import open_archive
from quorum.books.files import load_book
from quorum.research.learning.data import concepts
from tests.support.cli.commands import EXAMPLES


def expected(prompt: str) -> str:  # noqa: PLR0911 - one per definition
    """Return how the answer must begin, without the indicators."""
    high, low, close, *rest = map(float, re.findall(r"\d+(?:\.\d+)?", prompt))
    if "fair value gap" in prompt:
        up = low - rest[0]
        down = rest[1] - high
        least = rest[2] / 4
        if max(up, down) == pytest.approx(least, rel=1e-3):  # the prompt rounds the ATR
            return ""
        if up > least:
            return "Yes, a bullish"
        return "Yes, a bearish" if down > least else "No"
    if "swing" in prompt:
        side, other, sign = ("bullish", "bearish", 1) if "swing high" in prompt else ("bearish", "bullish", -1)
        if sign * (close - rest[0]) <= 0:
            return f"A {other} liquidity sweep"
        return f"A {side} {'change of character' if f'Trend: {other}' in prompt else 'break of structure'}"
    bottom, top = rest
    if "order block" in prompt:
        return "It ends" if (close < bottom if "bullish" in prompt else close > top) else "It is retested"
    if (low < bottom) == (high > top):
        return "None" if low < bottom else "Still accumulation"
    side, is_back = ("bullish", 2 * close > top + bottom) if low < bottom else ("bearish", 2 * close < top + bottom)
    return f"A {side} distribution" if is_back else "Manipulation"


@pytest.mark.slow
def test_answers_follow_from_their_prompts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(concepts, "EVERY_BARS", 1)
    archive = open_archive(EXAMPLES / "archive", load_book(EXAMPLES / "pair.yaml"))
    found = list(concepts.concept_examples(archive.frames(), 60, "s"))
    assert [each for each in found if not each.answer.startswith(f" {expected(each.prompt)}")] == []
    assert len({expected(each.prompt) for each in found} - {""}) >= 14
    assert all(int(each.events[0].rpartition("/")[2]) + 60 * 10**9 <= each.at for each in found)
