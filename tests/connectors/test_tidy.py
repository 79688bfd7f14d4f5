"""Cleanup, length limits and ids of texts, shared by imports and feeds."""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.text_cleaning import LIMITS, address_id, content_id, keyed_id, printable_part, text_hash, tidied
from quorum.schemas.checks import check
from quorum.schemas.events.texts import NewsPublished

AT = 1_704_189_600 * 10**9


@given(
    st.fixed_dictionaries({name: st.text(max_size=3_000) for name in ("id", "key", "source", "title", "text", "url")})
)
def test_tidied_text_is_valid_in_an_event_and_tidying_is_idempotent(parts: dict[str, str]) -> None:
    clean = {name: tidied(name, value) for name, value in parts.items()}
    named: dict[str, Any] = clean | {name: clean[name] or "x" for name in ("id", "key", "title")}
    check(NewsPublished(occurred_at=AT, observed_at=AT, **named))
    assert {name: tidied(name, value) for name, value in clean.items()} == clean


def test_line_breaks_are_removed_from_names_but_kept_in_texts() -> None:
    assert printable_part("author", "a\n\u202eb") == "ab"
    assert printable_part("text", "a\n\u202eb\x1b") == "a\n\u202eb"
    assert len(tidied("title", "x" * 5_000)) == LIMITS["title"]


def test_ids_of_texts_do_not_change() -> None:
    """Logs contain these ids: with another hash, old texts would be emitted again."""
    assert address_id("https://example.org/1") == "20500cba657282d66bd492941185c2ac"
    assert address_id("https://example.org/1\n") == address_id("https://example.org/1")
    assert content_id("s", 7, "t") == text_hash("s|7|t") != content_id("s", None, "t")


def test_only_the_first_key_of_a_text_gets_the_bare_id() -> None:
    first: dict[str, str | None] = {}
    assert [keyed_id("7", key, first) for key in ("BTC", "ETH", "BTC")] == ["7", "7/ETH", "7"]
