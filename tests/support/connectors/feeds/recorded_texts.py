"""Recorded texts for the test servers, with new ids and times.

Feeds expect current texts, so the ids and times are from the last ten minutes.
"""

import gzip
import json
import time
from datetime import UTC, datetime
from typing import NamedTuple

import pytest

from quorum.schemas.base import NS_PER_S
from tests.support.realdata import MISSING_DATA, REAL_DATA

KEYS: dict[str, tuple[str, ...]] = {"BTC": ("bitcoin", "btc"), "ETH": ("ethereum", "eth")}
COUNT = 8
START_NS = (time.time_ns() // NS_PER_S - 600) * NS_PER_S
"""Time of the first text, in ns. The others follow at intervals of one second."""


class RecordedText(NamedTuple):
    """A news article or post."""

    at_ns: int
    who: str
    title: str
    text: str
    url: str

    @property
    def iso(self) -> str:
        return datetime.fromtimestamp(self.at_ns // NS_PER_S, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def recorded(name: str, count: int) -> list[RecordedText]:
    """Return texts that mention only bitcoin, so that each yields one event."""
    path = REAL_DATA / "text" / name
    if not path.exists():
        pytest.skip(f"{MISSING_DATA}text/{name}, expected at {path}")
    found: list[RecordedText] = []
    with gzip.open(path, "rt", encoding="utf-8") as lines:
        for line in lines:
            row = json.loads(line)
            words = f"{row.get('title', '')} {row['text']}".lower()
            if "bitcoin" in words.split() and "eth" not in words and row.get("title", "x"):
                at = START_NS + len(found) * NS_PER_S
                who = row.get("author") or row.get("source") or "someone"
                found.append(RecordedText(at, who, row.get("title", ""), row["text"], row.get("url", "")))
            if len(found) == count:
                return found
    raise AssertionError(f"{path} has under {count} texts on bitcoin alone")


def tweets(count: int = COUNT) -> list[RecordedText]:
    return recorded("tweets_bitcoin_2017_jan_feb.jsonl.gz", count)


def articles(count: int = COUNT) -> list[RecordedText]:
    return recorded("cryptonews_2021_10_to_2022_04.jsonl.gz", count)
