"""An executor that continues a saved replay knows what one knows that reads the whole log."""

from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest

from quorum.agents.executor.core import initial_state, replay_log
from quorum.agents.executor.state import ExecutorState
from quorum.agents.executor.trades import forget_old_event_ids
from quorum.schemas.topics import FILLS, ORDERS
from quorum.streams.transports.embedded import executor
from quorum.streams.transports.embedded.executor import DriverLog
from quorum.streams.transports.embedded.store import SqliteStore
from tests.support.agents.executor.simulation import Session
from tests.support.agents.executor.world import World


def described(state: ExecutorState) -> list[str]:
    """Leave out cancels that came after their order's end. Only a replay that takes all requests first notes them."""
    for inst in state.instruments.values():
        forget_old_event_ids(inst)
        placed = [*inst.working_placements.values(), *inst.ended_placements.values()]
        for order in (*inst.ended_stops.values(), *(x.order for x in placed), *(x.attached_stop for x in placed)):
            if order and order.is_ended:
                order.cancel_reason = ""
    return repr(state).split(", ")


@pytest.mark.parametrize("seed", [0, 1, 2, 4, 5])
def test_every_restart_of_a_troubled_session(seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def compared(world: World) -> None:
        restart(world)
        new = [(ORDERS, x) for x in world.orders[stored[0] :]], [(FILLS, x) for x in world.fills[stored[1] :]]
        store.append([*new[0], *new[1]], 0)
        start = "book", world.account, world.venue.instruments, list(world.markets.values())
        with patch.object(store, "event", wraps=store.event) as read:
            state = DriverLog(store, int, "x").replayed(initial_state(*start))
        assert described(state) == described(replay_log(initial_state(*start), world.topics.read(), {}))
        assert read.call_count == len(new[0]) + len(new[1])
        stored[:] = len(world.orders), len(world.fills)

    restart = World.restart
    stored = [0, 0]
    monkeypatch.setattr(World, "restart", compared)
    monkeypatch.setattr(executor, "SAVE_EVERY_EVENTS", 1)
    with closing(SqliteStore(tmp_path)) as store, store.owned():
        (session := Session(seed, exits=bool(seed % 2))).run()
        session.world.restart()
    assert all(stored)
