"""The paper account when a command has overtaken a minute of prices, which then follow it in the journal."""

from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import Event
from quorum.schemas.events.control import BacklogFound, BookPaused, ClockTicked, KillSwitchPulled, TradeRequested
from quorum.schemas.events.execution import OrderAccepted, OrderRequested
from quorum.streams.workers.desk.progress import build_progress_report
from quorum.streams.workers.paper.account import Offsets, PaperBook
from tests.support.replay.venue import COIN, Row, bar, book_of, describe, frame_of, ns, order, quote, sent, trade

COMMAND_S = 180
STAMP: dict[str, Any] = {"id": "command", "key": "scene", "occurred_at": ns(COMMAND_S), "observed_at": ns(COMMAND_S)}
KILL = KillSwitchPulled(**STAMP, operator="ann", reason="drill")
PAUSE = BookPaused(**STAMP, operator="ann", reason="drill")
CLOSE = TradeRequested(**STAMP, operator="ann", reason="drill", instrument=COIN, target="flat")
CLOCK = ClockTicked(**STAMP)
OVERTAKEN = BacklogFound(id="b", key="scene", occurred_at=ns(2), observed_at=ns(2), until=ns(180.5), is_overtaken=True)
EXIT = replace(order("exit", "sell", reduce=True), role="exit")
BACKLOG = trade(120, 97), trade(150, 94), trade(179, 96), trade(181, 105)


def outcomes(*script: Row | Event) -> list[str]:
    """Open a long position at 100, and return what a script of journal records and orders then leads to.

    Each order follows from the record before it. The account is restored from its snapshot after every step.
    """
    book = PaperBook("scene", book_of(), is_live=True)
    steps: list[tuple[Event, list[OrderRequested]]] = []
    for item in (trade(1, 100), order("long", "buy"), trade(2, 100), *script):
        if isinstance(item, OrderRequested):
            steps[-1][1].append(item)
        else:
            steps.append((frame_of([item]).event(0, "scene", 0) if isinstance(item, Row) else item, []))

    for seq, (record, requests) in enumerate(steps, 1):
        now = max(book.now, record.observed_at)
        book.add_records(0, [replace(record, book="scene", seq=seq, observed_at=now)])
        for request in requests:
            book.add_order(0, replace(sent(request, now), book="scene", seq=seq), now)
        book.update_progress(build_progress_report("desk", "scene", seq, now, orders=book.orders + len(requests)))
        book.advance()
        saved = book.saved(Offsets())
        book = PaperBook("scene", is_live=True)
        assert book.restore(saved)
    return [describe(answer) for answer in book.release(NEVER - 1) if type(answer) is not OrderAccepted][1:]


@pytest.mark.parametrize("command", [PAUSE, KILL, CLOSE])
def test_an_entry_never_fills_at_a_price_from_before_its_order(command: Event) -> None:
    entries = order("market", "buy"), order("limit", "buy", limit="95")
    assert outcomes(OVERTAKEN, command, CLOCK, *entries, *BACKLOG) == ["market filled 1 @ 105 as taker at 181s"]


def test_a_stop_meets_the_overtaken_prices_only_if_it_rested_by_then() -> None:
    stop = order("stop", "sell", stop="95", reduce=True)
    assert outcomes(stop, OVERTAKEN, PAUSE, CLOCK, *BACKLOG) == ["stop filled 1 @ 94 as taker at 150s"]
    assert outcomes(OVERTAKEN, PAUSE, CLOCK, stop, *BACKLOG) == []


@pytest.mark.parametrize("command", [PAUSE, KILL, CLOSE])
@pytest.mark.parametrize("prices", [BACKLOG[:-1], [quote(120, 97, 98)], [bar(1, "99 99 96 97")]])
def test_no_exit_fills_at_a_price_from_before_it(command: Event, prices: Sequence[Row]) -> None:
    assert outcomes(OVERTAKEN, command, CLOCK, EXIT, *prices) == []


@pytest.mark.parametrize("command", [PAUSE, KILL, CLOSE])
def test_an_exit_fills_at_the_first_price_from_after_it(command: Event) -> None:
    assert outcomes(OVERTAKEN, command, CLOCK, EXIT, *BACKLOG) == ["exit filled 1 @ 105 as taker at 181s"]


def test_an_order_meets_the_overtaken_prices_from_before_its_expiry() -> None:
    entry = replace(order("limit", "buy", limit="95"), expires_at=ns(160))
    assert outcomes(entry, OVERTAKEN, PAUSE, CLOCK, *BACKLOG) == ["limit filled 1 @ 95 as maker at 150s"]
