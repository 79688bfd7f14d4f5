"""A desk ignores a duplicate for exactly MAX_SEEN entries, whenever it happens to drop older ones."""

from __future__ import annotations

from collections import deque
from random import Random

import pytest

from quorum.agents.common import seen
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.topics import identity


def test_only_the_latest_entries_are_duplicates(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(seen, "MAX_SEEN", 4)
    entries, latest, random = seen.SeenEntries(), deque[str](maxlen=4), Random(1)
    for _ in range(1000):
        event = ClockTicked(id=str(random.randrange(12)), key="book", occurred_at=1, observed_at=1)
        is_new = identity(event) not in latest
        assert entries.add(event) == is_new
        if is_new:
            latest.append(identity(event))
        assert entries.newest() == list(latest)
        if random.random() < 0.02:
            entries.restore(entries.newest())
