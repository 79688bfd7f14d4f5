"""Resting entries that end inside a bar: they fill if that is certain, and are counted if it is possible."""

import pytest
from msgspec.structs import replace

from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.book.book import Instrument
from quorum.schemas.events.execution import OrderFilled
from tests.support.replay.venue import COIN, bar, book_of, cancel, frame_of, ns, order, play, send, settle
from tests.support.simulation.sessions import HOURS

CALM = bar(0, "100 100 100 100")


@pytest.mark.parametrize(
    ("ends_s", "prices", "avoided"),
    [
        (110, "100 100 90 92", 30),
        (110, "100 100 90 99", 0),
        (110, "100 100 96 96", 0),
        (61, "100 100 90 92", 0),
        (110, "90 96 90 96", 0),
    ],
)
@pytest.mark.parametrize("sent_s", [0, 60])
def test_the_loss_of_an_entry_that_ends_inside_a_bar_is_counted(
    sent_s: int, ends_s: int, prices: str, avoided: int
) -> None:
    exchange = SimulatedExchange(book_of())
    frame = frame_of([CALM, bar(1, prices)])
    send(exchange, replace(order("in", "buy", "10", limit="95"), expires_at=ns(ends_s)), ns(sent_s))
    exchange.on_row(frame, 0)
    settle(exchange, ns(120))
    exchange.restore(exchange.snapshot())
    assert exchange.next_touch(frame, 1, 2) == 1 or not avoided
    assert not [each for each in exchange.on_row(frame, 1) if isinstance(each, OrderFilled)]
    assert exchange.lacking_data.get("avoided_loss", 0) == avoided


@pytest.mark.parametrize(("sent_s", "count"), [(590, 0), (630, 1)])
@pytest.mark.parametrize("expires", [False, True])
def test_an_end_after_the_open_does_not_undo_a_gap_through_the_limit(sent_s: int, count: int, *, expires: bool) -> None:
    hours = replace(HOURS, sessions=("22:14-22:15", "22:24-23:00"))
    book = replace(book_of((Instrument(id=COIN, calendar="x"),)), calendars={"x": hours})
    entry = replace(order("in", "buy", limit="95"), expires_at=ns(sent_s) if expires else 0)
    events = play(book, [CALM, bar(10, "90 90 80 80")], [(0, entry), (900 if expires else sent_s, cancel("in"))])
    assert sum(isinstance(each, OrderFilled) for each in events) == count
