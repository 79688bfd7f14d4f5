"""The files that benchmarks generate are up to date."""

from collections.abc import Callable
from pathlib import Path

import pytest

from benchmarks.pictures import drawn
from benchmarks.train_finance import FILE, as_lines, trained
from quorum.research.learning.data.headlines import is_held_out
from tests.support.connectors.labelled import headlines


@pytest.mark.slow
def test_the_pictures_show_what_the_indicators_compute() -> None:
    stale = [path.name for path, svg in drawn().items() if path.read_text("utf-8") != svg]
    assert stale == [], "run python -m benchmarks.pictures"


@pytest.mark.nightly
def test_training_reproduces_the_committed_weights(shared_data: Callable[[str], Path]) -> None:
    folder = shared_data("sentiment/twitter_financial_news_train.jsonl").parent
    texts = [each for each in headlines(folder) if not is_held_out(each.text)]
    assert FILE.stat().st_size < 200_000
    assert as_lines(trained(texts)) == FILE.read_bytes()
