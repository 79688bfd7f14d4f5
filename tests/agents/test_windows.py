"""The breakers' rolling windows skip most searches in bulk. A single row never skips one, so it is the reference."""

from __future__ import annotations

from random import Random

import pytest

from quorum.agents.common.frame import Frame
from quorum.agents.desk import Desk
from quorum.schemas.events.decisions import BreakerTripped
from tests.agents.answers import proposal
from tests.agents.builders import BTC, ETH, at, bar
from tests.agents.scenarios.test_breaker_table import Stage
from tests.agents.scene import all_of
from tests.agents.trading import fill_all


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_bulk_finds_the_same_breaches_as_single_rows_even_with_late_bars(seed: int) -> None:
    stage, random = Stage(max_move_pct=2, max_rolling_loss_pct=2), Random(seed)
    fill_all(stage, stage.send(proposal(1, "long", 100.0)), 100)
    prices, bars = {BTC: 100.0, ETH: 100.0}, []
    for minute in range(20, 4000):
        key, late = random.choice((BTC, ETH)), random.choice((0, 0, 0, 0, 3, 9))
        price = prices[key] = prices[key] * random.uniform(0.993, 1.007)
        bars.append(bar(minute - late, price, price * 1.002, price * 0.998, key, observed_at=at(minute)))
    single, bulk, tripped = stage.desk, Desk(stage.desk.book), set[str]()
    bulk.restore(single.snapshot())
    while bars:
        count = random.choice((10, 30, 30, 30, 400))
        frame, bars = Frame.of_events(bars[:count], (BTC, ETH)), bars[count:]
        expected = [event for row in range(len(frame)) for event in single.apply_row(frame, row, row)]
        assert list(bulk.apply_frame(frame, 0)) == expected
        assert bulk.snapshot() == single.snapshot()
        tripped.update(event.rule for event in all_of(BreakerTripped, expected))
    assert tripped == {"fast_move", "rolling_loss"}
