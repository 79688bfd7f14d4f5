"""A model that compares instruments sees what a rule sees, also with missing bars, late ones and delistings."""

from collections.abc import Iterable
from itertools import groupby
from pathlib import Path
from random import Random

import pytest

from quorum.books.files import load_book
from quorum.market.frame import Frame
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.codec import decode
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import PositionWanted
from quorum.strategies.host.host import CodeHost
from tests.support.agents.builders import at, bar
from tests.support.replay.market import engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.live import LiveBook
from tests.support.strategies.models import write_model

NAMES = "A/USD@x", "B/USD@x", "C/USD@x"
BARS = 40
BAR_MIN = 5
SAME_RULE = """\
from quorum import rule
from quorum.indicators import close, rank

@rule
def wanted(bar, last, strength=rank(close)):
    return 1.0 - 2.0 * (strength % 2)
"""
DELISTING = CorporateActionTaken(id="d", key=NAMES[2], occurred_at=at(102), observed_at=at(102), action="delisting")


def market(seed: int) -> Frame:
    """Return bars of which some are missing. For odd seeds they are late, some beyond the wait."""
    rng = Random(seed)
    bars = [
        bar(minute, rng.uniform(99, 101), key=name, interval_s=60 * BAR_MIN, observed_at=at(minute) + delay)
        for minute in range(BAR_MIN, BAR_MIN * BARS + 1, BAR_MIN)
        for name in (NAMES if at(minute) < DELISTING.observed_at else NAMES[:2])
        for delay in [seed % 2 * (rng.choice((1, 2, 3, 4, 100)) * NS_PER_S + NAMES.index(name))]
        if minute == BAR_MIN or rng.random() < 0.8
    ]
    return Frame.of_events(sorted(bars, key=lambda each: each.observed_at), NAMES)


def turns(events: Iterable[Event]) -> list[tuple[int, str, float]]:
    """Return the second, the instrument and the position of each change in the two that stay listed."""
    found = []
    last = dict[str, float]()
    for each in events:
        if isinstance(each, PositionWanted) and each.position and last.get(each.key) != each.position:
            last[each.key] = each.position
            found.append((each.observed_at // NS_PER_S, each.key, each.position))
    return sorted(each for each in found if each[1] != NAMES[2] and each[0] < at(BAR_MIN * (BARS - 2)) // NS_PER_S)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_a_model_ranks_like_a_rule(tmp_path: Path, seed: int) -> None:
    instruments = [{"id": name} for name in NAMES]
    frame = market(seed)
    path = write_model(
        tmp_path, "1.0 - 2.0 * (strength % 2)", "rank(close)", instruments=instruments, features={"bar_s": 60 * BAR_MIN}
    )
    book = load_book(path)
    log = MemoryLog()
    list(engine_of(book, log).run([frame], [DELISTING]))
    whole = turns(map(decode, log.lines["signals"]))
    assert len(whole) > 15

    by_row = MemoryLog()
    engine = engine_of(book, by_row)
    for _ in engine.run([frame.cut(row, row + 1) for row in range(len(frame))], [DELISTING]):
        saved = engine.checkpoint()
        engine.strategy = CodeHost(engine.desk)
        engine.restore(saved)
    assert by_row.lines == log.lines

    live = LiveBook(book, at(0))
    entries = [*(frame.event(row, "", 0) for row in range(len(frame))), DELISTING]
    for time, moment in groupby(sorted(entries, key=lambda each: each.observed_at), lambda each: each.observed_at):
        while (due := live.follower.due) < time:
            live.send(ClockTicked(id=f"t{live.seq}", key=book.name, occurred_at=due, observed_at=due))
        live.journal(*moment)
        live.answer()
    assert turns(live.emitted) == whole

    (tmp_path / "dip.py").write_text(SAME_RULE)
    list(engine_of(load_book(path), log := MemoryLog()).run([frame], [DELISTING]))
    assert turns(map(decode, log.lines["signals"])) == whole
