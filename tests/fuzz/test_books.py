"""Untrusted books, feeds and prompts cause no traceback or long run time, leak no secret, and obey their limits."""

from collections import Counter
from pathlib import Path

import pytest

from tests.support.fuzz.books import CANARY, SECRETS, cases, outcome
from tests.support.tiers import sized


@pytest.fixture(autouse=True)
def _secrets(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in SECRETS:
        monkeypatch.setenv(name, CANARY)
    monkeypatch.setenv("QUORUM_KEYS", "")


def test_an_untrusted_book_feed_or_prompt_file_is_loaded_or_rejected(tmp_path: Path) -> None:
    """`python -m tests.support.fuzz.books` tries more files and shows those that fail."""
    outcomes = Counter(outcome(case, tmp_path) for case in cases(seed=1, count=sized(600, nightly=3_000)))
    assert min(outcomes[end] for end in ("opened", "loaded", "refused")) > sized(10, nightly=100), outcomes


def test_a_book_with_random_settings_trades_within_its_own_limits(tmp_path: Path) -> None:
    books = [case for case in cases(seed=2, count=sized(60, nightly=200)) if case.kind == "book"]
    outcomes = Counter(outcome(case, tmp_path, market) for market, case in enumerate(books))
    assert outcomes["replayed"] > sized(5, nightly=30), outcomes
