"""Random rules earn nothing on driftless walks, and the benchmark notices an exchange on which they do."""

import pytest

from benchmarks.driftless import MOST_ERRORS, profit
from quorum.replay.exchange import instrument_orders
from quorum.replay.exchange.bar_path import Stretch
from quorum.replay.exchange.matching import Hit, first_hit
from quorum.replay.exchange.state import Moment, Working

CASE = "collar, stop", "thin bars, 100 ms", range(5)


def test_an_entry_that_fills_in_parts_earns_nothing() -> None:
    assert abs(profit(*CASE).errors) < MOST_ERRORS


@pytest.mark.nightly
def test_a_stop_that_spares_the_rest_of_its_entry_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    def stops_first(
        orders: list[Working], bar: Moment, leg: Stretch, entered: dict[str, float]
    ) -> tuple[Working, Hit] | None:
        found = first_hit(orders, bar, leg, entered)
        if found is None or found[0].request.order_type != "limit":
            return found
        stops = [order for order in orders if order.request.order_type == "stop"]
        hits = (first_hit(stops, bar, Stretch("inside", leg.start, extreme), entered) for extreme in bar.values[1:3])
        return next(filter(None, hits), found)

    monkeypatch.setattr(instrument_orders, "first_hit", stops_first)
    assert profit(*CASE[:2], range(10)).errors > MOST_ERRORS  # five walks show it at about three errors
