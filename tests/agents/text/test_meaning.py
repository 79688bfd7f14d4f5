"""Similarity in meaning: the same on every machine, and no way to drop a reversal or confirm another story."""

from hashlib import sha256
from unittest.mock import Mock

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from quorum.agents.text.disguise import folded
from quorum.agents.text.headlines import MAX_CHARS, features_of, may_differ
from quorum.agents.text.lexicon import words
from quorum.agents.text.meaning import embed
from quorum.agents.text.similarity import are_similar, wording_vector
from quorum.agents.text.table import DIMENSIONS, embedding_table
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.decisions import NewsVetted
from tests.support.agents.builders import news, tweet
from tests.support.agents.defences import answers, fate, scene_of
from tests.support.agents.scene import kinds

STORY = "China bans cryptocurrency mining"
RETOLD = "Chinese ban hits crypto miners"
ETF = "SEC approves the first spot Bitcoin ETF for trading"
OTHER_NEWS = [
    (ETF, ETF.replace("approves", "finally rejects")),
    (ETF, ETF.replace("approves", "hasn't approved")),
    (ETF, ETF.replace("approves", "n\u043e\u200bt approves")),
    (ETF, ETF.replace("spot Bitcoin", "Ethereum")),
    (f"{ETF}?", ETF),
    (STORY, "China lifts bans on cryptocurrency mining"),
    ("Binance agrees to acquire FTX", "FTX agrees to acquire Binance"),
    ("Kraken hacked, 70 bitcoin stolen", "Kraken hacked, 70,000 bitcoin stolen"),
    ("Jury finds the founder guilty of fraud", "Jury finds the founder innocent of fraud"),
]


def test_gists_are_the_same_on_every_machine() -> None:
    texts = [STORY, RETOLD, "", "İß ½ ٣ Café \U0001f680 \U00011f04 https://t.co/x $1.50M", "zq" * 300]
    assert sha256(msgspec.json.encode([features_of(text) for text in texts])).hexdigest()[:16] == "df907d8817d0a2b1"


@given(st.text() | st.text("019,.- kmbs'nt"))
@example(" ".join(letter * 40 for letter in "abcdefghijklmnopqrstuvwxyz0123456789"))
@example("9" * 5000)
def test_any_text_has_features(text: str) -> None:
    features = features_of(text)
    assert len(features.vector) == DIMENSIONS
    assert not may_differ(features, features)


@pytest.mark.parametrize("length", [32, DIMENSIONS])
def test_an_embedding_and_its_prefix_find_the_topic(length: int) -> None:
    one, *others = (embed(text)[:length] for text in (STORY, RETOLD, "Apple unveils a phone", "比特币"))
    assert are_similar(one, others, 50) == [True, False, False]


def test_numbers_are_compared_by_value() -> None:
    assert features_of("$1.5M, 1.50 million, 1,500,000").numbers == ("1500000",) * 3
    assert features_of("-2.50% in ten months, 0").numbers == ("-2.5", "10", "0")


@pytest.mark.parametrize("read", [Mock(return_value=b"another"), Mock(side_effect=FileNotFoundError(2, "missing"))])
def test_a_wrong_table_stops_only_books_that_use_it(read: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    embedding_table.cache_clear()
    monkeypatch.setattr("quorum.agents.text.table.get_data", read)
    assert fate(scene_of(similar_pct=0, corroborate_min=0), tweet(1, "a quiet day")) == "vetted"
    with pytest.raises(ArchiveError, match="reinstall Quorum"):
        scene_of(meaning_pct=60)


@pytest.mark.parametrize(
    ("pct", "minutes", "text", "expected"),
    [
        (60, 60, RETOLD, "duplicate"),
        (60, 61, RETOLD, "vetted"),
        (0, 2, RETOLD, "vetted"),
        (95, 2, RETOLD, "vetted"),
        (60, 2, f"{RETOLD} in Sichuan", "vetted"),
        (60, 2, f"{RETOLD} for 3 days", "vetted"),
        (60, 2, f"{RETOLD} 假的", "vetted"),
        (60, 2, f"{RETOLD}{'.' * MAX_CHARS} is untrue", "vetted"),
    ],
)
def test_drops_a_recent_paraphrase_that_adds_nothing(pct: int, minutes: int, text: str, expected: str) -> None:
    scene, restored = (scene_of(similar_pct=0, corroborate_min=0, meaning_pct=pct) for _ in range(2))
    assert fate(scene, tweet(1, STORY)) == "vetted"
    restored.desk.restore(scene.snapshot())
    for each in (scene, restored):
        assert fate(each, tweet(minutes, text, author="agency")) == expected


@pytest.mark.parametrize("pct", [0, 60])
@pytest.mark.parametrize(("first", "second"), OTHER_NEWS)
def test_keeps_news_that_letters_take_for_a_copy(first: str, second: str, pct: int) -> None:
    assert any(are_similar(wording_vector(words(folded(second))), [wording_vector(words(folded(first)))], 60))
    scene = scene_of(meaning_pct=pct, similar_pct=60, corroborate_min=0)
    assert fate(scene, tweet(1, first)) == "vetted"
    assert fate(scene, tweet(2, second, author="agency")) == "vetted"


@pytest.mark.parametrize("pair", [*OTHER_NEWS, ("Kraken hacked", "Kraken and Gemini hacked")])
@pytest.mark.parametrize("pct", [0, 60])
def test_other_news_confirms_no_claim(pair: tuple[str, str], pct: int) -> None:
    for first, second in (pair, pair[::-1]):
        scene = scene_of(meaning_pct=pct)
        assert fate(scene, tweet(1, first)) == "uncorroborated"
        assert fate(scene, tweet(2, second, author="agency")) != "vetted"


def test_a_paraphrase_confirms_a_claim_only_from_a_second_source() -> None:
    for author, pct, vetted in (("agency", 60, 2), ("wire", 60, 0), ("agency", 0, 0)):
        scene = scene_of(meaning_pct=pct)
        scene.send(tweet(1, STORY))
        assert kinds(answers(scene, tweet(2, RETOLD, author=author))).count(NewsVetted.__name__) == vetted


def test_a_stranger_cannot_silence_news_by_guessing_it() -> None:
    scene = scene_of(similar_pct=0, corroborate_min=0, sources=[], meaning_pct=60)
    assert fate(scene, tweet(1, STORY, author="stranger")) == "vetted"
    assert fate(scene, tweet(2, RETOLD)) == "vetted"


def test_keeps_an_article_with_a_known_title_and_a_new_claim() -> None:
    scene = scene_of(similar_pct=0, corroborate_min=0, meaning_pct=60)
    assert fate(scene, news(1, "Market update", "A quiet day")) == "vetted"
    assert fate(scene, news(2, "Market update", "Kraken was hacked")) == "vetted"


@pytest.mark.parametrize(("before", "after"), [(0, 60), (60, 0)])
def test_copies_are_found_across_a_change_of_the_setting(before: int, after: int) -> None:
    scene, changed = (scene_of(meaning_pct=pct, corroborate_min=0) for pct in (before, after))
    scene.send(tweet(1, ETF))
    changed.desk.restore(scene.snapshot())
    assert fate(changed, tweet(2, f"Wow: {ETF}")) == "duplicate"


def test_an_hourly_price_with_a_new_picture_is_still_a_copy() -> None:
    scene = scene_of(meaning_pct=60)
    post = "The latest Bitcoin Price Index is {} USD pic.twitter.com/{}"
    assert fate(scene, tweet(1, post.format(964.26, "23B49ZgEKJ"))) == "vetted"
    assert fate(scene, tweet(61, post.format(966.29, "LSlkUY6OhR"))) == "duplicate"
