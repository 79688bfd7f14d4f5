"""Books trade on while brokers of a replicated cluster fail. `benchmarks.failover` runs more seeds."""

from contextlib import closing
from pathlib import Path

import pytest

from deploy.kafka.three_brokers import ThreeBrokers
from quorum.streams.transports.kafka.lag import bounds_of
from quorum.streams.transports.kafka.settings import partition_of
from tests.support.integration.failover import BOOKS, FAULTS, trading
from tests.support.integration.failover_checks import Witness, at_venue, in_log
from tests.support.patience import PATIENCE_S


def test_nothing_is_lost_or_doubled_when_the_journals_leader_dies(three_brokers: ThreeBrokers, tmp_path: Path) -> None:
    with trading(three_brokers, tmp_path, ("live", "venue")) as run:
        place = "journal", partition_of("real")
        _, end = bounds_of(run.kafka, [place])[place]
        three_brokers.leader(run.kafka.name("journal"), place[1]).kill()
        assert bounds_of(run.kafka, [place], PATIENCE_S)[place][1] >= end  # while the cluster names the dead leader
        run.await_trades()
        assert run.complaints() == []

    # The checks do notice a lost quote and a doubled fill.
    assert "real: lost is in the journal 0 times" in in_log(run.witness, "real", ["lost"])
    fill = run.witness.of("real", "journal", "OrderFilled")[0]
    run.witness.events["real", "journal"].append(fill)
    assert f"real: {fill['id']} is in the journal 2 times" in in_log(run.witness, "real", [])
    assert any(fill["cause"] in each for each in at_venue(run.witness, "real", run.engine))


@pytest.mark.parametrize(
    ("is_held", "ending", "place_by", "is_reported"),
    [
        (True, "OrderRejected", 0, True),
        (False, "OrderRejected", 0, False),
        (True, "OrderRejected", 5, True),
        (True, "OrderExpired", 0, True),
        (True, "OrderExpired", 20, True),
        (True, "OrderExpired", 5, False),
    ],
)
def test_the_checks_notice_an_exit_that_the_executor_drops(is_held, ending, place_by, is_reported) -> None:
    with closing(Witness("", "", [])) as witness:
        answers = {"entry": "OrderFilled" if is_held else "OrderRejected", "exit": ending}
        for seq, (role, kind) in enumerate(answers.items(), 1):
            order = {"type": "OrderRequested", "id": role, "role": role, "order_type": "market", "quantity": "1"}
            answer = {"type": kind, "id": f"{role}/answer", "order": role, "quantity": "1", "seq": seq}
            order["place_by"] = place_by
            answer["observed_at"] = 10
            witness.events["real", "orders"].append(order)
            witness.events["real", "fills"].append(answer)
            witness.events["real", "journal"].append(answer)
        assert in_log(witness, "real", []) == ["real: order exit for 1 has fills of 0"] * is_reported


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
