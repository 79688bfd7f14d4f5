"""A desk ignores a duplicate for at least REMEMBERED_INPUTS entries, and at most twice as many."""

from collections import deque
from random import Random

import pytest

from quorum.agents.state import recent_ids
from quorum.agents.state.snapshot import pack, unpack
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.topics import identity


def test_only_the_latest_entries_are_duplicates(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recent_ids, "REMEMBERED_INPUTS", 4)
    entries = recent_ids.RecentInputs()
    latest = deque[str](maxlen=8)
    random = Random(1)
    for _ in range(1000):
        event = ClockTicked(id=str(random.randrange(12)), key="book", occurred_at=1, observed_at=1)
        if entries.add(event):
            assert identity(event) not in list(latest)[-4:]
            latest.append(identity(event))
        else:
            assert identity(event) in latest
        if random.random() < 0.02:
            entries = unpack(pack(entries), recent_ids.RecentInputs)
