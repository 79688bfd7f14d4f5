"""Similarity of texts: the same on every machine, high for copies, low for different stories."""

from hashlib import sha256

from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.text.lexicon import words
from quorum.agents.text.similarity import DIMENSIONS, are_similar, wording_vector

HACK = "Binance hacked, $40M in bitcoin stolen from its hot wallet, users panic"
tokens = st.lists(st.text("abcdefgh", min_size=1, max_size=8), max_size=40)


def pct(one: str, other: str) -> int:
    """Return the similarity of two texts in percent."""
    a = wording_vector(words(one))
    b = wording_vector(words(other))
    return max((n for n in range(101) if are_similar(a, [b], n)[0]), default=0)


def test_a_sketch_has_the_same_bytes_on_every_machine() -> None:
    assert len(wording_vector([])) == DIMENSIONS
    assert sha256(wording_vector(words(HACK))).hexdigest()[:16] == "88926b3809b000e6"


def test_copies_are_similar_and_different_stories_are_not() -> None:
    assert pct(HACK, HACK) == 100
    for copy in (
        f"BREAKING: {HACK}",
        f"{HACK} more soon",
        HACK.replace("users panic", "users in panic"),
        f"RT {HACK} wow",
    ):
        assert pct(HACK, copy) >= 75
    assert 25 <= pct(HACK, "Hackers steal bitcoin worth $40M from Binance hot wallet") < 75
    for other in ("Bitcoin rises to a new high", "SEC approves the first spot ETF", "Miners move to Texas"):
        assert pct(HACK, other) < 25


@given(tokens, st.lists(tokens, max_size=5), st.integers(1, 100))
def test_similarity_is_symmetric_and_a_higher_threshold_never_matches_more(
    one: list[str], others: list[list[str]], at_least: int
) -> None:
    a = wording_vector(one)
    rest = [wording_vector(other) for other in others]
    found = are_similar(a, rest, at_least)
    assert found == [are_similar(b, [a], at_least)[0] for b in rest]
    assert all(found) or not all(are_similar(a, rest, 100))
    assert [x and not y for x, y in zip(are_similar(a, rest, 100), found, strict=True)] == [False] * len(rest)


@given(tokens.filter(bool))
def test_a_text_is_fully_similar_to_itself(one: list[str]) -> None:
    a = wording_vector(one)
    assert are_similar(a, [a], 100) == [any(a)]
