"""The accuracy benchmark: its metrics and splits, and the lead of `finance` over plain VADER."""

from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from benchmarks.accuracy import SETS, Found, drawn, readers
from quorum.research.learning.data.headlines import FOLDS, fold, is_held_out
from tests.support.connectors.labelled import accuracy, confusion, cut, f1, headlines, macro_f1


def test_macro_f1_is_the_mean_of_the_three_classes() -> None:
    found = confusion([1, 1, 1, 0, 0, -1], [1, 1, 0, 0, -1, 0])
    assert (f1(found, 1), f1(found, 0), f1(found, -1)) == (2 * 2 / (3 + 2), 2 * 1 / (2 + 3), 0.0)
    assert macro_f1(found) == pytest.approx((0.8 + 0.4 + 0.0) / 3)
    assert accuracy(found) == 0.5


def test_a_score_at_the_threshold_counts_as_a_side() -> None:
    assert cut([0.2, 0.1999, -0.2, 0.0], 0.2) == [1, 0, -1, 0]


@given(st.text(max_size=80), st.sampled_from(["https://t.co/a", "@somebody"]))
def test_links_and_mentions_do_not_change_the_fold_of_a_text(text: str, link: str) -> None:
    assert fold(f"{text} {link}") == fold(f"{text} {link}1") < FOLDS


def test_about_a_fifth_of_the_headlines_is_held_out(shared_data: Callable[[str], Path]) -> None:
    texts = headlines(shared_data("sentiment/twitter_financial_news_train.jsonl").parent)
    held = sum(is_held_out(each.text) for each in texts)
    assert 0.15 < held / len(texts) < 0.25


@pytest.mark.sample(3)
@pytest.mark.parametrize("name", SETS)
def test_finance_beats_plain_vader(name: str, shared_data: Callable[[str], Path]) -> None:
    shared_data("sentiment")
    texts = SETS[name]()
    labels = [each.label for each in texts]
    by = {reader: macro_f1(confusion(labels, answers)) for reader, answers in readers(texts)}
    assert by["finance"] > by["plain VADER"] + 0.1


def test_the_plot_shows_every_figure() -> None:
    found = [Found("a set", reader, 3, 0.123, 0.5, {}, []) for reader in ("plain VADER", "finance")]
    plot = drawn(found)
    assert plot.count("0.123") == 2
    assert "a set" in plot
    assert "finance" in plot
