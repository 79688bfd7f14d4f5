"""A command or a fill that overtakes a backlog of prices trips no breaker that would otherwise have stayed closed."""

from itertools import batched

import pytest

from quorum.schemas.events.accounting import EquityMarked
from quorum.schemas.events.control import BacklogFound
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import TradeTicked
from tests.support.laws.overtaking import Outage, breakers_left_out
from tests.support.system.bugs import Bug, planted

SEEDS = range(500)


def faults_of(seed):
    """Yield what overtaking has changed in a seed's outage that it must not."""
    outage = Outage(seed)
    in_order = outage.play(overtakes=False)
    overtaken = outage.play(overtakes=True)

    for breaker in sorted(overtaken.tripped() - in_order.tripped()):
        yield f"trips {breaker}"

    # Later losses count from the same equity, so a breaker is not put to sleep either.
    if not in_order.tripped():
        for baseline in "equity", "peak_equity", "day_start_equity":
            if getattr(overtaken.desk.breakers, baseline) != pytest.approx(getattr(in_order.desk.breakers, baseline)):
                yield f"changes {baseline}"

    for mark in (event for event in overtaken.emitted if type(event) is EquityMarked):
        fills = [record for record in overtaken.journal[: mark.seq] if type(record) is OrderFilled]
        later_ticks = [record for record in overtaken.journal[mark.seq :] if type(record) is TradeTicked]
        if fills and later_ticks and later_ticks[0].occurred_at < fills[-1].occurred_at:
            yield "marks a position at a price from before it"


@pytest.mark.parametrize("seeds", [*batched(SEEDS, 100, strict=True)], ids=lambda seeds: str(seeds[0]))
def test_overtaking_changes_no_breaker_and_no_mark(seeds):
    assert [(seed, fault) for seed in seeds for fault in faults_of(seed)] == []


@pytest.mark.parametrize("seed", range(30))
def test_ticks_behind_a_command_can_be_applied_in_bulk(seed):
    outage = Outage(seed)
    in_bulk = outage.play(overtakes=True)
    one_by_one = outage.play(overtakes=True, batched=False)
    assert in_bulk.emitted == one_by_one.emitted
    assert in_bulk.desk.snapshot() == one_by_one.desk.snapshot()


def test_the_outages_overtake_and_trip_breakers():
    outages = [Outage(seed) for seed in range(40)]
    sessions = [outage.play(overtakes=True) for outage in outages]
    assert all(any(type(each) is BacklogFound and each.is_overtaken for each in run.journal) for run in sessions)
    assert {"drawdown", "daily_loss", "rolling_loss"} <= {name for run in sessions for name, _ in run.tripped()}
    assert 10 < sum(not run.tripped() for run in sessions) < 30

    # The breakers on models need voters; the law of whole outages has them.
    assert breakers_left_out(outages[0]) == {"model_outage", "failed_verdicts", "disagreement"}


BUGS = {
    "one-clock": Bug("", 0, "streams.workers.sequencer.numbering", "is_overtaken=is_overtaken,", ""),
    "early-fill-counts-at-once": Bug(
        "", 0, "agents.breakers.market_time", "if watermark and filled_at > watermark.at:", "if False:"
    ),
    "measures-gap-ahead-of-prices": Bug(
        "", 0, "agents.breakers.stage", "if max_gap_s and has_present_prices:", "if max_gap_s:"
    ),
    "suspects-fill-ahead-of-prices": Bug(
        "", 0, "agents.breakers.stage", "suspect_fills and has_present_prices:", "suspect_fills:"
    ),
    "judges-the-past": Bug(
        "", 0, "agents.breakers.stage", "losses.recompute_equity(desk)\n        return", "losses.recompute_equity(desk)"
    ),
    "marks-ahead-of-prices": Bug("", 0, "agents.step", "mark_at and not desk.breakers.watermark", "mark_at"),
}


@pytest.mark.parametrize("name", BUGS)
def test_a_planted_bug_breaks_the_law(name):
    with planted(name, BUGS):
        assert any(any(faults_of(seed)) for seed in SEEDS)
