"""What an earlier release saved in another place is where today's code looks for it."""

import zlib
from decimal import Decimal
from hashlib import sha256

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from quorum.agents.state.snapshot import unpack
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.exchange.state import ExchangeState, LateTrades
from quorum.schemas.book.parse import parse_book
from quorum.schemas.codec import decode
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.migrations.states import lifted_book_runner, lifted_desk, lifted_exchange
from quorum.schemas.topics import ORDERS, SNAPSHOTS
from quorum.streams.transports.kafka.wire import unpack as lines_in
from quorum.streams.workers.desk.book_runner import BookRunner, BookRunnerState
from tests.support.upgrades.recordings import Recording

BOOK = parse_book({"name": "book", "currency": "EUR", "instruments": [{"id": "A@x"}]})


def recorded(version, folder):
    """Return the last snapshot of the book `voting`, and an order."""
    records = Recording(version, folder).records()
    snapshots, orders = (
        [decode(x) for each in records[topic] for x in lines_in(each.value)] for topic in (SNAPSHOTS, ORDERS)
    )
    snapshot = [each for each in snapshots if each.book == "voting"][-1]
    return snapshot, next(each for each in orders if isinstance(each, OrderRequested))


def restored(snapshot, **changed):
    """Return the book of a snapshot in which some stored fields are changed."""
    state = zlib.compress(msgpack.encode(msgpack.decode(zlib.decompress(snapshot.state)) | changed))
    runner = BookRunner(snapshot.book)
    assert runner.restore(replace(snapshot, state=state, state_sha256=sha256(state).hexdigest()))
    return runner


def test_the_unanswered_orders_of_0_4_are_still_watched(tmp_path):
    snapshot, order = recorded("0.4.0", tmp_path)
    saved = zlib.decompress(restored(snapshot, unheard=[order]).to_snapshot().state)
    assert msgpack.decode(saved, type=BookRunnerState).executor_watch.orders_without_answer == {order.id: order}


def test_the_desk_learns_what_0_5_knew_of_its_executor(tmp_path):
    snapshot, _ = recorded("0.5.0", tmp_path)
    assert not restored(snapshot, executor={}).running.desk.has_seen_real_executor

    runner = restored(snapshot, executor={"is_own": True, "checksums": {"fill": 7}})
    desk = runner.running.desk
    assert (desk.has_seen_real_executor, desk.accounts.checksums) == (True, {"fill": 7})

    saved = zlib.decompress(runner.to_snapshot().state)
    assert lifted_book_runner(saved) is saved


@pytest.mark.parametrize(("proceeds", "trades"), [("12.5", (LateTrades(60, {"EUR": Decimal("-12.5")}),)), ("0", ())])
def test_the_late_proceeds_of_0_5_are_late_trades(proceeds, trades):
    exchange = SimulatedExchange(BOOK)
    exchange.restore(msgpack.encode(msgpack.decode(exchange.snapshot()) | {"late_proceeds": [60, proceeds]}))
    saved = exchange.snapshot()
    assert unpack(saved, ExchangeState).late_trades == trades
    assert lifted_exchange(saved, "EUR") is saved


def test_todays_calls_are_left_alone(tmp_path):
    desk = restored(recorded("0.6.0", tmp_path)[0]).running.desk
    assert any(calls.open for calls in desk.voting.outcomes.calls.values())
    saved = desk.snapshot()
    assert lifted_desk(saved) is saved
