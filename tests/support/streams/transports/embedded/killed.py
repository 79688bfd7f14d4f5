"""Plays bars to a book on paper, in processes that end by SIGKILL. The clock jumps from one bar to the next."""

import multiprocessing
import signal
from collections.abc import Sequence
from contextlib import closing
from itertools import groupby, pairwise
from operator import attrgetter

from msgspec.structs import replace

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.targets import StrategyFailed
from quorum.schemas.topics import JOURNAL, STRATEGY_STATES
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.user_code.trust import trust
from tests.support.patience import wait_for
from tests.support.streams.transports.embedded.rig import Rig


def fills_across_kills(book: Book, bars: Sequence[Event], kills: Sequence[int]) -> list[OrderFilled]:
    """Return the fills. Each of `kills` is a number of moments, of which the last is journaled but not answered."""
    for code in book.code:
        trust(code)
    moments = [list(each) for _, each in groupby(bars, attrgetter("occurred_at"))]
    for lo, hi in pairwise([0, *kills, len(moments)]):
        now = moments[lo - 1][0].occurred_at + 10 * NS_PER_S if lo else bars[0].occurred_at
        process = multiprocessing.get_context("spawn").Process(target=_play, args=(book, now, moments[lo:hi]))
        process.start()
        process.join()
        assert process.exitcode == -signal.SIGKILL
    event_log = EmbeddedLog.of(book.name)
    with closing(event_log.store) as store:
        assert store.last(STRATEGY_STATES)
        journal = list(event_log.events(JOURNAL, book.name))
    assert [each.error for each in journal if isinstance(each, StrategyFailed)] == []
    return [each for each in journal if isinstance(each, OrderFilled)]


def _play(book: Book, now: int, moments: Sequence[Sequence[Event]]) -> None:
    def is_answered() -> bool:
        rig.turn()
        return not rig.host.trading.desk.awaits_strategy

    event_log = EmbeddedLog.of(book.name)
    with event_log.store.owned():
        rig = Rig(event_log, now, isolates=True)
        if not rig.host.trading.desk.seq:
            rig.apply(book)
        rig.turn()  # finds the outage, which the next second ends
        for bars in moments:
            rig.now += NS_PER_S
            wait_for(is_answered)
            rig.settle()
            rig.now = bars[0].occurred_at + NS_PER_S
            for bar in bars:
                rig.send(replace(bar, observed_at=rig.now))
            rig.host.turn()
        signal.raise_signal(signal.SIGKILL)
