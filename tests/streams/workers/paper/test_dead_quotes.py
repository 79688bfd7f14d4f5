"""The paper account goes on filling orders when the quotes have stopped."""

from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.streams.workers.desk.progress import build_progress_report
from quorum.streams.workers.paper.account import PaperBook
from tests.support.replay.venue import Row, bar, book_of, frame_of, order, quote, sent, trade


def fill_prices(before: list[Row], request: OrderRequested, after: list[Row]) -> list[float]:
    book = PaperBook("scene", book_of())
    rows = frame_of([*before, *after])
    at = before[-1].observed_at
    for row in range(len(rows)):
        book.add_records(row, [rows.event(row, "scene", row + 1)])
    book.add_order(0, replace(sent(request, at), book="scene", seq=len(before)), at)
    book.update_progress(build_progress_report("desk", "scene", len(rows), at, orders=1))
    book.advance()
    return [float(each.price) for each in book.release(NEVER - 1) if type(each) is OrderFilled]


def test_a_stop_fills_in_the_first_bar_without_quotes() -> None:
    rows = [quote(20, 100, 100), bar(0, "100 100 96 96"), bar(1, "95 95 94 94")]
    assert fill_prices([quote(10, 100, 100)], order("a", "sell", stop="98"), rows) == [95]


def test_trades_before_an_order_count_towards_the_time_without_quotes() -> None:
    rows = [quote(10, 100, 100), *(trade(at, 100) for at in range(20, 200, 20))]
    assert fill_prices(rows, order("a", "buy"), [trade(200, 101)]) == [101]
