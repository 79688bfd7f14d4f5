"""A model that compares instruments sees what a rule sees, also with missing bars, late ones and delistings."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from quorum.agents.common.frame import Frame
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.codec import decode
from quorum.schemas.events.actions import ActionTaken
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.predictions import PositionPredicted
from quorum.storage.book.files import load_book, trust_books
from quorum.strategies.model import predictor_of
from tests.agents.builders import at, bar
from tests.replay.memorylog import MemoryLog
from tests.strategies.models import write_model
from tests.strategies.test_model import engine_of
from tests.strategies.test_model_live import predictor_for

NAMES = "A/USD@x", "B/USD@x", "C/USD@x"
BARS, BAR_MIN = 40, 5
SAME_RULE = """\
from quorum import rule
from quorum.indicators import close, rank

@rule
def wanted(bar, last, strength=rank(close)):
    return 1.0 - 2.0 * (strength % 2)
"""
DELISTING = ActionTaken(id="d", key=NAMES[2], occurred_at=at(102), observed_at=at(102), action="delisting")


def market(seed: int) -> Frame:
    """Return bars of which some are missing. For odd seeds they are late, some beyond the wait."""
    rng = Random(seed)
    bars = [
        bar(
            minute, rng.uniform(99, 101), key=name, interval_s=60 * BAR_MIN, observed_at=at(minute) + delay_s * NS_PER_S
        )
        for minute in range(BAR_MIN, BAR_MIN * BARS + 1, BAR_MIN)
        for name in (NAMES if at(minute) < DELISTING.observed_at else NAMES[:2])
        for delay_s in [seed % 2 * rng.choice((1, 2, 3, 4, 100))]
        if minute == BAR_MIN or rng.random() < 0.8
    ]
    return Frame.of_events(sorted(bars, key=lambda each: each.observed_at), NAMES)


def turns(events: Iterable[Event]) -> list[tuple[int, str, float]]:
    """Return the second, the instrument and the position of each change in the two that stay listed."""
    found, last = [], dict[str, float]()
    for each in events:
        if (
            isinstance(each, PositionPredicted | PositionWanted)
            and each.position
            and last.get(each.key) != each.position
        ):
            last[each.key] = each.position
            found.append((each.observed_at // NS_PER_S, each.key, each.position))
    return sorted(each for each in found if each[1] != NAMES[2] and each[0] < at(BAR_MIN * (BARS - 2)) // NS_PER_S)


@pytest.mark.parametrize("seed", range(6))
def test_a_model_ranks_like_a_rule(tmp_path: Path, seed: int) -> None:
    instruments, frame = [{"id": name} for name in NAMES], market(seed)
    path = write_model(
        tmp_path, "1.0 - 2.0 * (strength % 2)", "rank(close)", instruments=instruments, features={"bar_s": 60 * BAR_MIN}
    )
    trust_books([book := load_book(path)])
    log, first, live = MemoryLog(), predictor_of(book), predictor_for(book)
    list(engine_of(book, log).run([frame], [DELISTING]))
    whole = turns(map(decode, log.lines["journal"]))
    assert len(whole) > 15

    second, by_row = predictor_of(book), list[Event]()
    assert first
    assert second
    for row in range(len(frame)):
        by_row += first.answers(frame.cut(row, row + 1), [] if row else [DELISTING])
        second.restore(first.snapshot())
        first, second = second, first
    assert turns(by_row) == whole

    times = [at(minute) + 50 * NS_PER_S for minute in range(BAR_MIN * BARS)]
    ticks = [ClockTicked(id="t", key=book.name, occurred_at=time, observed_at=time) for time in times]
    entries, answers = [*(frame.event(row, "", 0) for row in range(len(frame))), *ticks, DELISTING], list[Event]()
    for seq, entry in enumerate(sorted(entries, key=lambda each: each.observed_at), 1):
        live.read([replace(entry, book=book.name, seq=seq)])
        fresh = live.answers(lambda: 0)
        assert all(entry.observed_at - each.observed_at <= 60 * NS_PER_S for each in fresh)
        answers += fresh
    assert turns(answers) == whole

    (tmp_path / "dip.py").write_text(SAME_RULE)
    list(engine_of(load_book(path), log := MemoryLog()).run([frame], [DELISTING]))
    assert turns(map(decode, log.lines["signals"])) == whole
