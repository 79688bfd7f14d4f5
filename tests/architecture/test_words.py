"""The README and the docs stay short enough to be read."""

from __future__ import annotations

import pytest

from tests.architecture.tree import ROOT


@pytest.mark.parametrize(("pages", "budget"), [("README.md", 1_005), ("docs/**/*.md", 96_370)])
def test_pages_stay_within_their_budget_of_words(pages: str, budget: int) -> None:
    words = sum(len(page.read_text("utf-8").split()) for page in ROOT.glob(pages))
    assert 0 < words <= budget, "shorten or remove something else"
