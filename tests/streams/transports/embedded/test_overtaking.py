"""On an embedded log, a kill does not wait for a backlog of prices."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorum.schemas.base import NS_PER_MS, NS_PER_S
from quorum.schemas.events.control import BacklogFound, KillSwitchPulled
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.topics import CONTROL
from quorum.streams.transports.embedded.database import PAGE_ROWS
from tests.support.agents.builders import BTC
from tests.support.streams.transports.embedded.rig import Rig, running

BACKLOG_TICKS = 6 * PAGE_ROWS


@pytest.fixture
def rig() -> Iterator[Rig]:
    with running() as started:
        started.open_position()
        yield started


def fall_behind(rig: Rig, *, is_from_other_process: bool = True) -> None:
    """Send a minute of ticks without giving the book a turn."""
    ticks = []
    for _ in range(BACKLOG_TICKS):
        rig.now += 5 * NS_PER_MS
        ticks.append(TradeTicked(**rig.stamp(), key=BTC, price=1_000.0, size=1e6))

    for first in range(0, BACKLOG_TICKS, 1_000):
        batch = ticks[first : first + 1_000]
        written_at = batch[-1].observed_at
        if is_from_other_process:
            rig.log.store.append([("ticks", tick) for tick in batch], written_at)
        else:
            publisher = rig.log.publisher(lambda: written_at)  # noqa: B023 - it is used at once
            for tick in batch:
                publisher.send(tick)


@pytest.mark.parametrize("is_from_other_process", [True, False])
def test_a_kill_acts_before_the_backlog_ends(rig: Rig, tmp_path: Path, *, is_from_other_process: bool) -> None:
    tick_count = len(rig.entries(TradeTicked)) + BACKLOG_TICKS
    fall_behind(rig, is_from_other_process=is_from_other_process)
    rig.command(KillSwitchPulled, reason="drill")
    for _ in range(3):
        rig.now += NS_PER_S
        rig.host.turn()
    assert rig.host.trading.desk.running.desk.instruments[BTC].orders.working
    assert len(rig.entries(TradeTicked)) < tick_count

    # The book's time has jumped to the kill's, so it must be told that its prices are still old.
    (kill,) = rig.entries(KillSwitchPulled)
    assert any(found.seq < kill.seq and found.is_overtaken for found in rig.entries(BacklogFound))
    rig.settle()
    assert len(rig.entries(TradeTicked)) == tick_count

    # The paper account fills the exit only at a price from after the kill.
    assert rig.position != 0
    rig.now += NS_PER_S
    rig.send(TradeTicked(**rig.stamp(), key=BTC, price=900.0, size=1e6))
    rig.settle()
    assert rig.position == 0
    rig.audit(tmp_path / "run")


@pytest.mark.parametrize("is_from_other_process", [True, False])
def test_a_kill_does_not_wait_for_a_page_of_long_texts(rig: Rig, *, is_from_other_process: bool) -> None:
    articles = [NewsPublished(**rig.stamp(), key="BTC", source="a", title="BTC", text="up " * 5_000) for _ in range(25)]
    if is_from_other_process:
        rig.log.store.append([("news", article) for article in articles], rig.now)
    else:
        for article in articles:
            rig.send(article)
    rig.now += NS_PER_MS
    rig.command(KillSwitchPulled, reason="drill")
    rig.now += NS_PER_S
    rig.host.turn()
    assert rig.entries(KillSwitchPulled)
    assert 0 < len(rig.entries(NewsPublished)) < 20

    rig.settle()
    rig.settle()
    assert [article.id for article in rig.entries(NewsPublished)] == [article.id for article in articles]


def test_a_command_keeps_its_place_for_a_second(rig: Rig) -> None:
    fall_behind(rig)
    rig.command(KillSwitchPulled, reason="drill")
    rig.now += NS_PER_S - 1
    rig.host.turn()
    assert not rig.entries(KillSwitchPulled)


def test_a_restart_repeats_no_command_that_has_overtaken_and_loses_no_price(rig: Rig) -> None:
    tick_count = len(rig.entries(TradeTicked)) + BACKLOG_TICKS
    fall_behind(rig)
    rig.command(KillSwitchPulled, reason="drill")
    rig.now += NS_PER_S
    rig.host.turn()
    assert not rig.log.store.page({CONTROL: rig.log.store.inputs_read()[CONTROL]}), "its sender learns the outcome"

    rig.restart()
    rig.settle()
    rig.settle()
    assert len(rig.entries(KillSwitchPulled)) == 1
    assert len(rig.entries(TradeTicked)) == tick_count
    assert not rig.events(RecordRefused)
