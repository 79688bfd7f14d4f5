"""The paper account after an outage of the desk: late orders trade at current prices or expire."""

import pytest
from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.events.execution import CancelRequested, OrderAccepted, OrderRequested
from quorum.streams.workers.desk.progress import build_progress_report
from quorum.streams.workers.paper.account import PaperBook
from tests.support.replay.venue import COIN, book_of, cancel, describe, frame_of, ns, order, sent, trade


def answers_to(*sent_at: tuple[float, OrderRequested | CancelRequested]) -> list[str]:
    """Return the outcomes of orders decided at the first of ten trades, one a minute, at 101, 102 and so on.

    Each order comes with the second at which it was sent.
    """
    book = PaperBook("scene", book_of())
    rows = frame_of([trade(60 * minute, 100 + minute) for minute in range(1, 11)], (COIN,))
    for row in range(len(rows)):
        book.add_records(row, [rows.event(row, "scene", row + 1)])
    for offset, (second, request) in enumerate(sent_at):
        request_sent = replace(sent(request, ns(60)), book="scene", seq=1)
        book.add_order(offset, request_sent, ns(second))
        book.add_order(offset + len(sent_at), request_sent, ns(second + 300))  # a restarted desk sends it again
    book.update_progress(build_progress_report("desk", "scene", len(rows), ns(0), orders=len(sent_at)))
    book.advance()
    return [describe(answer) for answer in book.release(NEVER - 1) if type(answer) is not OrderAccepted]


@pytest.mark.parametrize(("second", "filled"), [(60, "102 as taker at 120s"), (250, "105 as taker at 300s")])
def test_an_order_fills_at_the_first_price_after_it_was_sent(second: float, filled: str) -> None:
    assert answers_to((second, order("a", "buy"))) == [f"a filled 1 @ {filled}"]


def test_an_entry_order_sent_too_late_expires() -> None:
    late = order("a", "buy", place_by_s=70)
    assert answers_to((70, late)) == ["a filled 1 @ 102 as taker at 120s"]
    assert answers_to((250, late)) == ["a expired at 250s"]


def test_a_late_cancel_does_not_undo_a_fill() -> None:
    resting = order("a", "sell", limit="103")
    assert answers_to((60, resting), (60, cancel("a"))) == ["a canceled at 60s: not wanted"]
    assert answers_to((60, resting), (250, cancel("a"))) == ["a filled 1 @ 103 as maker at 240s"]
