"""Books trade on while brokers of a replicated cluster fail. `benchmarks.failover` runs more seeds."""

from __future__ import annotations

from pathlib import Path

import pytest

from deploy.kafka.three_brokers import ThreeBrokers
from quorum.streams.kafka.lag import bounds_of
from quorum.streams.kafka.settings import partition_of
from tests.support.integration.failover import BOOKS, FAULTS, trading
from tests.support.integration.failover_checks import at_venue, in_log
from tests.support.patience import PATIENCE_S


def test_nothing_is_lost_or_doubled_when_the_journals_leader_dies(three_brokers: ThreeBrokers, tmp_path: Path) -> None:
    with trading(three_brokers, tmp_path, ("live", "venue")) as run:
        place = "journal", partition_of("real")
        _, end = bounds_of(run.kafka, [place])[place]
        three_brokers.leader(run.kafka.name("journal"), place[1]).kill()
        assert bounds_of(run.kafka, [place], PATIENCE_S)[place][1] >= end  # while the cluster names the dead leader
        run.await_trades()
        assert run.complaints() == []

    # The checks do notice an exit that the executor drops, a lost quote and a doubled fill.
    sale = next(each for each in run.witness.of("real", "fills", "OrderFilled") if each["side"] == "sell")
    sale["type"] = "OrderRejected"
    assert any(f"order {sale['order']} for" in each for each in in_log(run.witness, "real", []))
    assert "real: lost is in the journal 0 times" in in_log(run.witness, "real", ["lost"])
    fill = run.witness.of("real", "journal", "OrderFilled")[0]
    run.witness.events["real", "journal"].append(fill)
    assert f"real: {fill['id']} is in the journal 2 times" in in_log(run.witness, "real", [])
    assert any(fill["cause"] in each for each in at_venue(run.witness, "real", run.engine))


@pytest.mark.nightly
def test_the_audits_from_the_lake_are_equal_after_every_kind_of_fault(
    three_brokers: ThreeBrokers, tmp_path: Path
) -> None:
    with trading(three_brokers, tmp_path) as run:
        for seed, fault in enumerate(FAULTS):
            run.suffer(fault, seed)
        assert run.complaints() == []
        for book in BOOKS:
            is_equal, output = run.audit(book)
            assert is_equal, output
