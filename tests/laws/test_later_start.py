"""From a later start, a strategy sees the same inputs as on those days of an earlier one."""

# ruff: noqa: B008 - a rule names its indicators in its defaults

import pytest

import quorum
from quorum import FLAT, history, rule
from quorum.indicators import atr, close, ema, highest, rsi, series, sma, texts
from quorum.replay.warm_up import Past
from tests.support.laws.drawn import SERIES, book_of, market_of, write_archive
from tests.support.tiers import sized

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
SEEN = {}
MOOD = series(SERIES, default=0.0)
LONGER = {True: "1w", False: "4h"}


def spy(longer, other):
    @rule
    def watch(
        bar,
        last,
        mean=sma(12),
        fast=ema(5),
        strength=rsi(7),
        span=atr(6),
        top=highest(15),
        slow=sma(2, close).every(longer),
        mood=MOOD,
        usual=sma(8, other),
        past=history(10),
    ):
        SEEN[bar.instrument, bar.time] = (*bar, mean, fast, strength, span, top, slow, mood, usual, *past.close)
        return FLAT

    return watch


def seen_from_two_starts(seed, tmp_path, *, reads_texts=False):
    """Return what a rule sees on the last days of a market: from the first bar on, and from a later start."""
    market = market_of(seed, has_series=True, has_texts=reads_texts or None)
    archive = write_archive(market, tmp_path / "archive")
    book = book_of(market, without=["rule", "period"])
    watch = spy(LONGER[market.is_daily], texts if reads_texts else MOOD)
    views = []
    for start in (None, market.day_at(0.3 + seed % 5 / 10)):
        SEEN.clear()
        quorum.backtest(book, archive=archive, rule=watch, start=start, report=False)
        views.append(dict(SEEN))
    earlier, later = views
    first = min(time for _, time in later)
    assert len(later) > 20
    return {key: values for key, values in earlier.items() if key[1] >= first}, later


def agree(earlier, later):
    # An exponential average never forgets entirely.
    return earlier.keys() == later.keys() and all(later[key] == pytest.approx(earlier[key], 1e-4) for key in earlier)


@pytest.mark.parametrize("seed", range(sized(5, nightly=100)))
def test_a_later_start_sees_the_same(seed, tmp_path):
    assert agree(*seen_from_two_starts(seed, tmp_path))


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="texts from before the start do not warm indicators yet")
def test_a_later_start_counts_the_same_texts(tmp_path):
    assert agree(*seen_from_two_starts(0, tmp_path, reads_texts=True))


def test_a_start_without_warm_up_is_caught(tmp_path, monkeypatch):
    monkeypatch.setattr(Past, "warm_inputs", lambda *_: True)
    assert not agree(*seen_from_two_starts(0, tmp_path))
