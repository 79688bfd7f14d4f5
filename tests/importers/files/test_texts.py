"""Imports of tweets and news: authors, keys, cleanup, length limits and ids."""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.archive.import_report import NO_TEXT, ImportReport
from quorum.importers.files.settings import ImportSettings
from quorum.schemas.checks import check
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.fields import MAX_TEXT_CHARS
from tests.support.importers.files.files import NEWS, TWEETS, imported, rows, text_file

SIGNED = replace(TWEETS, source="")


def import_texts(
    folder: Path, settings: ImportSettings, *records: dict[str, Any]
) -> tuple[list[dict[str, Any]], ImportReport]:
    lines = "".join(json.dumps({"ts": "2017-03-01T12:00:00Z"} | record) + "\n" for record in records)
    (report,) = imported(text_file(folder / "t.jsonl.gz", lines), settings)
    return rows(folder / "archive", settings.kind), report


def test_a_tweet_keeps_its_fields(tmp_path: Path) -> None:
    (tweet,), _ = import_texts(
        tmp_path,
        SIGNED,
        {"id": "9", "author": "a", "text": "RT @b up\n🚀", "followers": 5, "retweets": None, "url": "u"},
    )
    assert tweet == {
        "id": "9",
        "key": "BTC",
        "occurred_at": 1_488_369_600 * 10**9,
        "observed_at": 1_488_369_600 * 10**9,
        "author": "a",
        "text": "RT @b up\n🚀",
        "followers": 5,
        "retweets": 0,
        "is_retweet": True,
        "url": "u",
    }


def test_the_source_option_replaces_only_missing_authors(tmp_path: Path) -> None:
    found, _ = import_texts(
        tmp_path,
        TWEETS,
        {"id": "1", "author": "a", "text": "x"},
        {"id": "2", "author": " ", "text": "y"},
        {"id": "3", "text": "z"},
    )
    assert [row["author"] for row in found] == ["a", "someone", "someone"]


def test_a_text_without_an_author_or_a_key_is_about_the_market(tmp_path: Path) -> None:
    (tweet,), _ = import_texts(tmp_path, ImportSettings(kind="tweets"), {"id": "1", "text": "x"})
    assert (tweet["author"], tweet["key"]) == ("unknown", "market")


def test_tweets_are_keyed_by_their_own_symbols_if_no_key_is_set(tmp_path: Path) -> None:
    found, report = import_texts(
        tmp_path,
        ImportSettings(kind="tweets", source="s", max_lost_pct=100),
        {"id": "1", "symbol": "AAPL", "text": "x"},
        {"id": "1", "symbol": "JPM", "text": "x"},
        {"id": "2", "symbol": None, "text": "x"},
    )
    assert [(row["id"], row["key"]) for row in found] == [("1", "AAPL"), ("1/JPM", "JPM"), ("2", "market")]
    assert not report.dropped


@pytest.mark.parametrize("listed", ["AAPL,MSFT", "AAPL; MSFT; AAPL", "AAPL|MSFT", "['AAPL', 'MSFT']", ["AAPL", "MSFT"]])
def test_a_text_that_lists_several_symbols_is_stored_for_each(tmp_path: Path, listed: str | list[str]) -> None:
    found, report = import_texts(
        tmp_path, ImportSettings(kind="tweets", source="s"), {"id": "1", "symbol": listed, "text": "x"}
    )
    assert [(row["id"], row["key"]) for row in found] == [("1", "AAPL"), ("1/MSFT", "MSFT")]
    assert (report.rows_read, report.copies, report.rows_kept) == (1, 1, 2)


@pytest.mark.parametrize(("zone", "hours"), [("UTC", 0), ("", 5)])
def test_a_text_with_only_a_date_is_known_when_that_day_has_ended(tmp_path: Path, zone: str, hours: int) -> None:
    (tweet,), _ = import_texts(tmp_path, replace(TWEETS, tz=zone), {"ts": "2017-03-01", "text": "x"})
    assert tweet["observed_at"] == (1_488_412_800 + 3_600 * hours) * 10**9


def test_the_symbol_option_finds_a_symbol_among_several(tmp_path: Path) -> None:
    found, _ = import_texts(
        tmp_path,
        ImportSettings(kind="tweets", source="s", symbol="MSFT"),
        {"id": "1", "symbol": ["AAPL", "MSFT"], "text": "x"},
        {"id": "2", "symbol": ["AAPL"], "text": "y"},
        {"id": "3", "symbol": [], "text": "z"},
    )
    assert [(row["id"], row["key"]) for row in found] == [("1", "MSFT")]


def test_removes_control_characters_and_keeps_bidi_overrides_out_of_names(tmp_path: Path) -> None:
    (tweet,), report = import_texts(
        tmp_path, SIGNED, {"id": "1\u202e", "author": "\u202eevil\x1b", "text": "a\x1b[2Jb\u202ec\x00"}
    )
    assert (tweet["id"], tweet["author"], tweet["text"]) == ("1", "evil", "a[2Jb\u202ec")
    assert "author: control characters removed in 1 rows" in report.notes
    assert "text: control characters removed in 1 rows" in report.notes


def test_truncates_long_texts_and_drops_empty_ones(tmp_path: Path) -> None:
    found, report = import_texts(
        tmp_path, TWEETS, {"id": "1", "text": "x" * 30_000}, {"id": "2", "text": " \x00"}, {"id": "3", "text": None}
    )
    assert [len(row["text"]) for row in found] == [MAX_TEXT_CHARS]
    assert "text: truncated to 20,000 characters in 1 rows" in report.notes
    assert (report.rows_read, report.rows_kept, report.rows_dropped) == (3, 1, 2)


def test_of_texts_with_the_same_id_only_repetitions_are_dropped(tmp_path: Path) -> None:
    found, report = import_texts(tmp_path, TWEETS, *({"id": "1", "text": text} for text in ("x", "x", "other")))
    assert [row["text"] for row in found] == ["x", "other"]
    assert report.dropped["exact duplicate of an earlier row"].example == "row 2: 1; row 1 is kept"


def test_missing_ids_are_derived_from_the_text_or_the_url(tmp_path: Path) -> None:
    found, report = import_texts(
        tmp_path, NEWS, {"title": "x", "url": "http://a"}, {"title": "x"}, {"title": "y"}, {"title": " "}
    )
    assert len({row["id"] for row in found}) == 3
    assert report.dropped[NO_TEXT].rows == 1
    again, _ = import_texts(tmp_path, NEWS, {"title": "y"})
    assert again[0]["id"] in {row["id"] for row in found}


@pytest.mark.slow
@given(st.lists(st.tuples(st.text(), st.text(), st.text(max_size=9)), min_size=1, max_size=8))
def test_kept_texts_are_valid_and_every_row_is_counted(
    tmp_path_factory: pytest.TempPathFactory, texts: list[tuple[str, str, str]]
) -> None:
    for settings, kind, field in ((TWEETS, TweetPosted, "text"), (NEWS, NewsPublished, "title")):
        who = "author" if kind is TweetPosted else "source"
        found, report = import_texts(
            tmp_path_factory.mktemp("any"),
            replace(settings, source=""),
            *({who: name, field: words, "id": id_} for name, words, id_ in texts),
        )
        for row in found:
            check(msgspec.convert(row, kind))
        assert report.rows_read + report.copies == report.rows_kept + report.rows_dropped == len(texts)
