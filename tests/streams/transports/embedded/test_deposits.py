"""Cash that is paid in or out of a running book."""

from decimal import Decimal
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.api.chart.view import chart_of
from quorum.projection.timeline.run_loader import read_timeline
from tests.support.agents.builders import BTC, at
from tests.support.streams.transports.embedded.rig import BOOK, running


@pytest.mark.parametrize("factor", ["0.5", "2"])
def test_a_payment_leaves_the_drawdown_in_the_chart_as_it_is(tmp_path: Path, factor: str) -> None:
    with running() as rig:
        rig.open_position()
        rig.apply(replace(BOOK, cash=BOOK.cash * Decimal(factor)))
        rig.trade(2)
        rig.audit(tmp_path / "run")
    timeline = read_timeline(tmp_path / "run")
    expected = timeline.state_at(timeline.last_seq).drawdown_pct
    equity = chart_of(timeline, BTC, at(0), rig.now, 500).equity
    assert equity
    assert equity.drawdown_pct[-1] == pytest.approx(expected, abs=0.001)


def test_payments_count_the_same_once_their_prices_are_forgotten(tmp_path: Path) -> None:
    with running() as rig:
        rig.open_position()
        for factor in (2, 1):
            rig.trade(61)
            rig.apply(replace(BOOK, cash=BOOK.cash * factor * Decimal("1.1")))
        rig.trade(2)
        rig.audit(tmp_path / "run")
    timeline = read_timeline(tmp_path / "run")
    times = timeline.equity()[0]
    expected = timeline.capital(times)
    timeline.forget_before(timeline.last_seq)
    assert timeline.capital(times) == pytest.approx(expected, rel=0.001)
