"""Warnings before a replay of a book that cannot trade, and none for a book that can."""

import re
from pathlib import Path
from typing import Any

import pytest

from quorum.archive.reader.archive import open_archive
from quorum.reports.measures.no_trade import cautions
from quorum.schemas.book.parse import parse_book
from tests.support.pinned import pinned
from tests.support.replay.archives import BTC, archive, bar, tweet

VOTERS = {name: {"kind": name} for name in ("vader", "finance", "trend")}


def cautions_of(root: Path, *, texts: bool = False, has_record: bool = False, **sections: Any) -> list[str]:
    """Return the warnings for a book of three voters, two of them text readers, on 90 minutes of bars."""
    archive(root, bars=[bar(minute=minute) for minute in range(90)], **({"tweets": [tweet("a")]} if texts else {}))
    plain = {"name": "b", "instruments": [{"id": BTC}], "models": VOTERS, "analysts": {"models": list(VOTERS)}}
    book = parse_book(pinned(plain | sections))
    return list(cautions(book, open_archive(root, book), has_record=has_record))


@pytest.mark.parametrize(
    ("sections", "reason"),
    [
        ({}, "2 models must agree, .* only trend can vote; .*agree to 1"),
        ({"consensus": {"fallback": "trend"}}, "only trend can vote"),
        ({"analysts": {"models": ["vader"]}, "consensus": {"agree": 1}}, "none can vote; .*kind trend"),
        ({"consensus": {"agree": 1}, "features": {"ema_slow": 91}}, "at most 90 bars, .* needs 91"),
        ({"consensus": {"agree": 1}, "on_unrecorded": "hold"}, "no recorded verdicts"),
        ({"strategy": {"mode": "advisory", "rule": "none"}}, "rule is none"),
        ({"strategy": {"mode": "advisory"}, "cash": 90}, "largest order is worth 9.00 USD, .* less than 10.00"),
    ],
)
def test_warns_why_a_book_cannot_trade(sections: dict[str, Any], reason: str, tmp_path: Path) -> None:
    (caution,) = cautions_of(tmp_path, **sections)
    assert re.search(reason, caution)


@pytest.mark.parametrize(
    "options",
    [
        {"texts": True},
        {"has_record": True},
        {"consensus": {"agree": 1}},
        {"analysts": {"models": ["trend"]}, "consensus": {"agree": 1}},
        {"strategy": {"mode": "advisory"}},
        {"strategy": {"mode": "override"}, "consensus": {"agree": 1}, "features": {"ema_slow": 91}},
    ],
)
def test_does_not_warn_about_a_book_that_can_trade(options: dict[str, Any], tmp_path: Path) -> None:
    assert cautions_of(tmp_path, **options) == []


def test_warns_if_no_question_would_include_the_texts(tmp_path: Path) -> None:
    assert cautions_of(tmp_path / "a", texts=True, text={"max_texts": 0})
    assert cautions_of(tmp_path / "b", texts=True, text={"keys": ["ETH"]})
