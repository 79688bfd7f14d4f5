"""Each record of the desk's state has one writer."""

from __future__ import annotations

import sys

import pytest

from quorum.agents.state import memory, rollout, texts, trading, voting
from tests.support.simulation.live import LiveHost
from tests.support.simulation.options import mixed_options, scenario_with

OWNED: dict[str, tuple[type, ...]] = {
    "ingestion": (trading.Market, texts.Texts, texts.SeenText, texts.ComparedText),
    "accounts": (trading.Accounts,),
    "breakers": (trading.Breakers,),
    "goals": (trading.Signal, trading.Statement, trading.Goal, trading.SizedLeg, trading.Trade, trading.Managed),
    "risk": (trading.Wait, trading.Permit, trading.Permits, trading.Approvals),
    "orders": (trading.Order, trading.Lot, trading.Orders),
    "consensus": (
        voting.Voting,
        voting.QuestionsState,
        voting.ConsensusState,
        voting.OpenQuestion,
        voting.FirstRounds,
        voting.Prediction,
    ),
    "memory": (memory.Stored, memory.Totals, memory.Opening, memory.LessonsState),
    "rollout": (rollout.RolloutState, rollout.Trial, rollout.Round),
}
OPERATORS = "commands", "settings"
"""What an operator orders may overrule any owner."""
SEEDS = [0, 1, *(pytest.param(n, marks=pytest.mark.nightly if n % 13 else pytest.mark.slow) for n in range(2, 100))]


@pytest.fixture
def trespasses(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Collect the assignments to a field that come from outside its owner."""
    found, owners = set(), {record: owner for owner, records in OWNED.items() for record in records}

    def assign(record: object, name: str, value: object) -> None:
        module = sys._getframe(1).f_globals["__name__"]
        is_new = not hasattr(record, name)  # a dataclass sets its fields as it is built
        if not is_new and module.removeprefix("quorum.agents.").split(".")[0] not in (owners[type(record)], *OPERATORS):
            found.add(f"{module} writes {type(record).__name__}.{name}")
        getattr(type(record), name).__set__(record, value)

    for record in owners:
        monkeypatch.setattr(record, "__setattr__", assign)
    return found


@pytest.mark.parametrize("seed", SEEDS)
def test_only_its_owner_writes_a_record(seed: int, trespasses: set[str]) -> None:
    LiveHost(scenario_with(seed, mixed_options(seed, "restarts"))).run()
    assert trespasses == set()


def test_another_writer_is_found(trespasses: set[str]) -> None:
    trading.Goal().side = 1
    assert trespasses == {f"{__name__} writes Goal.side"}
