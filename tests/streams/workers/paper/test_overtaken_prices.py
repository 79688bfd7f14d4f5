"""The paper account when a command has overtaken a minute of prices, which then follow it in the journal."""

from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import Event
from quorum.schemas.events.control import BookPaused, ClockTicked, KillSwitchPulled, TradeRequested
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
EXIT = replace(order("exit", "sell", reduce=True), role="exit")
BACKLOG = trade(120, 97), trade(150, 94), trade(179, 96), trade(181, 105)


def outcomes(*script: Row | Event, is_live: bool = True) -> list[str]:
    """Open a long position at 100, and return what a script of journal records and orders then leads to.

    Each order follows from the record before it. The account is restored from its snapshot after every step.
    """
    book = PaperBook("scene", book_of(), is_live=is_live)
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
        book = PaperBook("scene", is_live=is_live)
        assert book.restore(saved)
    return [describe(answer) for answer in book.release(NEVER - 1) if type(answer) is not OrderAccepted][1:]


@pytest.mark.parametrize("command", [PAUSE, KILL, CLOSE])
def test_an_entry_never_fills_at_a_price_from_before_its_order(command: Event) -> None:
    entries = order("market", "buy"), order("limit", "buy", limit="95")
    assert outcomes(command, CLOCK, *entries, *BACKLOG) == ["market filled 1 @ 105 as taker at 181s"]


def test_a_stop_meets_the_overtaken_prices_only_if_it_rested_by_then() -> None:
    stop = order("stop", "sell", stop="95", reduce=True)
    assert outcomes(stop, PAUSE, CLOCK, *BACKLOG) == ["stop filled 1 @ 94 as taker at 150s"]
    assert outcomes(PAUSE, CLOCK, stop, *BACKLOG) == []


@pytest.mark.parametrize("command", [KILL, CLOSE])
@pytest.mark.parametrize("prices", [BACKLOG, [quote(120, 97, 98)], [bar(1, "99 99 96 97")]])
def test_an_operators_exit_fills_at_the_next_price_in_the_journal(command: Event, prices: Sequence[Row]) -> None:
    assert outcomes(command, CLOCK, EXIT, *prices) == ["exit filled 1 @ 97 as taker at 180s"]


def test_a_kill_also_hastens_an_exit_that_was_already_waiting() -> None:
    assert outcomes(CLOCK, EXIT, trade(120, 97), KILL, trade(150, 94)) == ["exit filled 1 @ 94 as taker at 180s"]


@pytest.mark.parametrize(
    ("command", "is_live"),
    [
        (PAUSE, True),
        (replace(CLOSE, instrument="OTHER@sim"), True),
        (replace(CLOSE, needs_confirmation=True), True),
        (KILL, False),
    ],
)
def test_any_other_exit_waits_for_a_price_from_after_it(command: Event, *, is_live: bool) -> None:
    assert outcomes(command, CLOCK, EXIT, *BACKLOG, is_live=is_live) == ["exit filled 1 @ 105 as taker at 181s"]


def test_a_kill_without_a_backlog_waits_for_a_price_from_after_it() -> None:
    assert outcomes(KILL, CLOCK, EXIT, trade(179.5, 96), trade(181, 105)) == ["exit filled 1 @ 105 as taker at 181s"]


def test_a_kill_does_not_hasten_the_exit_of_a_later_position() -> None:
    later_clock = replace(CLOCK, observed_at=ns(300))
    next_position = order("again", "buy"), trade(181, 105), later_clock, replace(EXIT, id="later")
    *_, last = outcomes(KILL, CLOCK, EXIT, trade(120, 97), *next_position, trade(200, 90), trade(301, 110))
    assert last == "later filled 1 @ 110 as taker at 301s"
