"""Features and scores of the finance voter."""

from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.voters.finance.features import MAX_CHARS, features, tokens
from quorum.connectors.voters.finance.model import finance_score, weights
from quorum.connectors.voters.finance.words import BAD, BETTER, DENY, DOWN, GOOD, UP, WORSE
from quorum.connectors.voters.linear import probabilities
from tests.support.connectors.finance import SCORES, SIGNS

BALANCE = {"=p0", "=p1", "=p2", "=n0", "=n1", "=n2", "=more+", "=more-", "=even", "=only+", "=only-"}


def signs(text: str) -> set[str]:
    return {each for each in features(text) if each.startswith("=")} - BALANCE


@pytest.mark.parametrize("text", SCORES)
def test_finance_scores_do_not_change(text: str) -> None:
    assert finance_score(text) == SCORES[text]


@pytest.mark.parametrize("text", SIGNS)
def test_finds_what_moves_and_in_which_direction(text: str) -> None:
    assert signs(text) == SIGNS[text]


def test_number_tokens_have_a_shape_and_a_value() -> None:
    parsed = tokens("Up +3.5% to EUR193 .3 mn (2,000 shares) in 2019, https://t.co/x @abc $ABC didn’t")  # noqa: RUF001
    numbers = [(token.word, token.value) for token in parsed if token.value is not None]
    assert numbers == [("+#%", Fraction(7, 2)), ("$#", Fraction(193_300_000)), ("#", Fraction(2000))]
    assert [token.word for token in parsed if token.value is None] == "up to shares in #year , $t did not".split()


@given(st.text(max_size=200) | st.lists(st.sampled_from([*SCORES, *SIGNS, "down", "$5 bn", "not"])).map(" ".join))
def test_any_text_gets_valid_probabilities_and_unique_features(text: str) -> None:
    found = features(text)
    assert len(set(found)) == len(found)
    assert not any("\t" in each or "\n" in each for each in found)
    bullish, bearish = probabilities(weights(), features(text))
    assert bullish >= 0.0
    assert bearish >= 0.0
    assert bullish + bearish <= 1.0001  # each is rounded
    assert finance_score(text) == round(bullish - bearish, 4)


def test_text_beyond_the_length_limit_is_ignored() -> None:
    padding = "x" * (MAX_CHARS - 1)
    assert features(f"{padding} profit rose") == features(padding)


def test_word_lists_of_opposite_meaning_do_not_overlap() -> None:
    for one, other in ((UP, DOWN), (GOOD, BAD), (BETTER, WORSE), (DENY, UP | DOWN)):
        assert one & other == set()
