"""The log of a replay does not depend on batch size, process, hash seed, resume point or later data."""

import os
import subprocess
import sys
from collections.abc import Iterable
from functools import cache
from pathlib import Path

import msgspec
import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorum.market.frame import Frame
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.engine import Engine
from quorum.runs.log import DERIVED_TOPICS, JOURNAL
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.codec import decode
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.verdicts import (
    QuestionAsked,
    VerdictFailed,
    VerdictGiven,
)
from tests.support.replay.market import Market, book_of, engine_of, replayed
from tests.support.replay.memorylog import MemoryLog

ROOT = Path(__file__).parents[2]
MODES = ("consensus", "override", "advisory")


@cache
def usual_log(seed: int, mode: str = "override") -> MemoryLog:
    return replayed(book_of(mode), Market(seed))


@pytest.mark.slow
@pytest.mark.parametrize("mode", MODES)
def test_the_test_market_exercises_the_whole_pipeline(mode: str) -> None:
    log = replayed(book_of(mode), Market(1))
    kinds = {msgspec.json.decode(line)["type"] for lines in log.lines.values() for line in lines}
    assert {
        "NewsVetted",
        "NewsDiscarded",
        "QuestionAsked",
        "VerdictGiven",
        "ConsensusReached",
        "TradeProposed",
        "TradeApproved",
        "TradeRejected",
        "OrderRequested",
        "OrderFilled",
        "PositionChanged",
        "EquityMarked",
        "BreakerTripped",
        "AlertRaised",
    } <= kinds


@pytest.mark.slow
@pytest.mark.parametrize("mode", MODES)
@settings(max_examples=4)
@given(batch_rows=st.integers(1, 700))
def test_batch_size_does_not_change_the_log(mode: str, batch_rows: int) -> None:
    assert replayed(book_of(mode), Market(2), batch_rows).lines == usual_log(2, mode).lines


@pytest.mark.slow
@settings(max_examples=8)
@given(cut=st.integers(1, 900), batch_rows=st.integers(5, 400))
def test_a_run_resumed_from_a_checkpoint_completes_the_same_log(cut: int, batch_rows: int) -> None:
    book = book_of()
    market = Market(3)
    log = MemoryLog()
    first = engine_of(book, log)
    for _ in first.run(_stopping(first, market, batch_rows, cut), market.inputs):
        pass
    saved = first.checkpoint()
    second = engine_of(book, log)
    second.restore(saved)
    assert second.checkpoint() == saved
    for _ in second.run(market.frames(batch_rows, skip=second.rows), market.inputs[second.inputs_pulled :]):
        pass
    assert log.lines == usual_log(3).lines


def _stopping(engine: Engine, market: Market, batch_rows: int, cut: int) -> Iterable[Frame]:
    """Yield frames up to `cut` rows, then stop as a crash would, without finishing the run."""
    for frame in market.frames(batch_rows):
        if engine.rows + len(frame) > cut:
            engine._finish = lambda: None  # type: ignore[method-assign]
            return
        yield frame


@pytest.mark.slow
@settings(max_examples=10)
@given(cut=st.integers(100, 900), seed=st.integers(0, 2**32 - 1), noise=st.booleans())
def test_later_market_data_does_not_change_earlier_decisions(cut: int, seed: int, noise: bool) -> None:
    """Look-ahead check: cutting off or changing later data leaves earlier events unchanged."""
    book = book_of()
    original = Market(4)
    moment = int(original.number[cut - 1]) + 60_000_000_000
    other = Market(4)
    if noise:
        rng = np.random.default_rng(seed)
        after = other.number + 60_000_000_000 > moment
        other.values[after, :4] *= rng.uniform(0.5, 1.5)
    else:
        other.cut(cut)
    past = _before(usual_log(4), moment)
    again = _before(replayed(book, other), moment)
    assert past == again
    assert past["orders"] or cut < 300


def _before(log: MemoryLog, moment: int) -> dict[str, list[bytes]]:
    """Return the derived events emitted before a moment."""
    return {
        topic: [line for line in log.lines.get(topic, []) if decode(line).observed_at < moment]
        for topic in DERIVED_TOPICS
    }


@pytest.mark.slow
@pytest.mark.parametrize("seed", ["0", "4711"])
def test_the_hash_seed_does_not_change_the_log(seed: str) -> None:
    program = "from tests.support.replay.market import *\nprint(replayed(book_of(), Market(5, minutes=400)).sha256())"
    env = {**os.environ, "PYTHONHASHSEED": seed}
    result = subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT, env=env, capture_output=True, check=True, text=True
    )
    assert result.stdout.strip() == replayed(book_of(), Market(5, minutes=400)).sha256()


@pytest.mark.slow
def test_recorded_verdicts_reproduce_the_log_without_asking_models() -> None:
    book = book_of()
    market = Market(6)
    log = replayed(book, market)
    verdicts = [e for e in map(decode, log.lines[JOURNAL]) if isinstance(e, VerdictGiven | VerdictFailed)]
    recorded = RecordedVerdicts((f"entry {i}", verdict) for i, verdict in enumerate(verdicts))
    again = MemoryLog()
    engine = engine_of(msgspec.structs.replace(book, on_unrecorded="fail"), again, recorded)
    for _ in engine.run(market.frames(), market.inputs):
        pass
    assert again.lines == log.lines


@pytest.mark.slow
def test_a_risk_limit_changes_orders_but_not_questions() -> None:
    log = replayed(book_of(), Market(7))
    risk = msgspec.structs.replace(book_of().risk, order_pct=5.0)
    other = replayed(book_of(risk=risk), Market(7))
    asked, asked_again = ([_question(line) for line in each.lines["verdict-requests"]] for each in (log, other))
    assert asked == asked_again
    assert log.lines["orders"] != other.lines["orders"]


def _question(line: bytes) -> tuple[str, str]:
    """Return a request's id and prompt hash. Its `seq` is left out because it depends on earlier fills."""
    request = decode(line)
    assert isinstance(request, QuestionAsked)
    return request.id, request.prompt_sha256


@pytest.mark.slow
def test_every_event_has_a_unique_id_and_a_known_cause() -> None:
    log = replayed(book_of(), Market(8))
    events = [decode(line) for lines in log.lines.values() for line in lines]
    ids = [event.id for event in events]
    assert len(set(ids)) == len(ids)
    known = set(ids)
    for event in events:
        assert not event.cause or event.cause in known or "/bar60/" in event.cause, event


def test_every_order_is_approved_and_no_approval_is_traded_twice() -> None:
    log = replayed(book_of(), Market(9))
    approvals = {decode(line).id for line in log.lines["risk-decisions"]}
    orders = [event for event in map(decode, log.lines["orders"]) if isinstance(event, OrderRequested)]
    assert orders
    assert {order.approval for order in orders} <= approvals
    entries = [order.approval for order in orders if order.role in ("entry", "exit")]
    assert len(set(entries)) == len(entries)


def test_replays_a_market_without_texts_or_without_prices() -> None:
    book = book_of()
    market = Market(10)
    market.inputs = []
    assert "verdict-requests" in replayed(book, market).lines
    market.cut(1)
    assert replayed(book, market).lines.get("orders", []) == []
    log = MemoryLog()
    assert list(engine_of(book, log).run([], Market(10).inputs)) == []
    assert "signals" in log.lines
    assert list(engine_of(book, MemoryLog()).run([], [])) == []


def test_a_stopped_engine_ends_within_a_frame_at_its_last_journal_entry() -> None:
    book = book_of()
    market = Market(11)
    log = MemoryLog()
    engine = engine_of(book, log)
    for frame in engine.run(market.frames(100), market.inputs):
        engine.stop = engine.rows >= 500
        last = frame
    assert len(last) == 100
    assert engine.rows == 500 + 100 * (engine.rows > 500)
    assert decode(log.lines[JOURNAL][-1]).observed_at == engine.now


@pytest.mark.slow
@pytest.mark.parametrize("mode", MODES)
def test_a_book_with_one_instrument_trades(mode: str) -> None:
    log = replayed(book_of(mode, instruments=1), Market(12, instruments=1))
    assert log.lines["orders"]


def test_a_breaker_on_the_clock_trips_for_an_instrument_whose_bars_have_stopped() -> None:
    book = book_of(breakers=BreakerSettings(max_data_gap_s=200, cooldown_min=7))
    market = Market(seed=1, minutes=90)
    market.select_rows(((market.instrument == 0) | (market.number < market.number[20])).nonzero()[0])
    trips = [decode(line) for line in replayed(book, market).lines["risk-decisions"] if b"data_gap" in line]
    last_bar_at = int(market.number[market.instrument == 1][-1]) + 60 * NS_PER_S
    assert 200 * NS_PER_S <= trips[0].observed_at - last_bar_at <= 201 * NS_PER_S
