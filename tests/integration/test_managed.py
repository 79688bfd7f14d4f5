"""A paper book with exits, pre-trade checks, a closing breaker and a memory survives the death of its desk."""

import time
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest
import yaml

from quorum.books.files import load_book
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.codec import decode_trusted
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import BreakerTripped, TradeApproved, TradeProposed
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.trades import TradeClosed
from quorum.streams.transports.kafka.settings import ENVIRONMENT, Kafka
from tests.support.agents.builders import BTC, TRADING_RULES, at, bar
from tests.support.agents.scene import all_of
from tests.support.cli.commands import quorum
from tests.support.integration.session import Session
from tests.support.integration.venues import JOURNAL_TIME
from tests.support.pinned import pinned

pytestmark = pytest.mark.nightly

BOOK = pinned(
    {
        "name": "btc",
        "instruments": [{"id": BTC, **TRADING_RULES}],
        "features": {"ema_fast": 2, "ema_slow": 4, "rsi": 3, "atr": 3},
        "strategy": {"rule": "ema_cross", "stop_atr": 5},
        "exits": {"trail_atr": 5},
        "risk": {
            "max_price_age_s": 3600,
            "collar_last_bps": 200,
            "max_net_exposure_pct": 8,
            "min_cash_pct": 0,
        },
        "breakers": {"max_move_pct": 30, "move_window_min": 60, "responses": {"fast_move": "close"}},
        "rag": {},
        "venue": {"latency_ms": 5},
    }
)
BEFORE = [(97, 98, 99, 100), (100, 100), (103,), (103, 103)]
AFTER = [(108,), (108, 108), (130,), (130, 130)]
"""Orders reach the venue between two groups of prices. 130 is a fast move only from a low before the restart."""


def test_a_managed_position_is_carried_through_a_restart_and_passes_the_audit(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(ENVIRONMENT + "BOOTSTRAP", kafka.bootstrap)
    monkeypatch.setenv(ENVIRONMENT + "NAMESPACE", kafka.namespace)
    path = tmp_path / "btc.yaml"
    run = tmp_path / "run"
    path.write_text(yaml.safe_dump(BOOK))
    book = load_book(path)
    minutes = count((time.time_ns() - at(0)) // NS_PER_MIN + 60)  # exits ignore a bar that ended before the entry
    prelude = f"{JOURNAL_TIME}\nfrom quorum.streams.workers.desk import partition; partition.SNAPSHOT_EVERY_NS = 10**9"
    with closing(Session(kafka, tmp_path, prelude)) as session:
        session.books = [path]
        for role in ("sequencer", "strategy", "executor"):
            session.start("ops", "worker", role, "--worker", role)
        for groups in (BEFORE, AFTER):
            desk = session.start("ops", "worker", "desk", "--worker", "desk")
            session.wait_for_clocks(book)
            for prices in groups:
                session.send_events(bar(next(minutes), float(x), x + 1.0, x - 1.0, volume=1e6) for x in prices)
                session.wait_until_settled(book)
            if groups is BEFORE:
                session.kill(desk)
        assert quorum("books", "export", "btc", "--out", run).code == 0
    audit = quorum("audit", run)
    assert audit.code == 0, audit

    log = [decode_trusted(line) for file in (run / "log").glob("*.jsonl") for line in file.read_bytes().splitlines()]
    (entry,) = (each for each in all_of(TradeApproved, log) if not each.reduce_only)
    assert "collar_last_bps" in {check.limit for check in entry.checks}
    assert "max_net_exposure_pct" in {clamp.limit for clamp in entry.clamps}
    assert "trailing_stop" in {order.exit_kind for order in all_of(OrderRequested, log)}
    assert ("fast_move", "close") in {(each.rule, each.response) for each in all_of(BreakerTripped, log)}
    assert any("must be closed: fast_move" in each.reason for each in all_of(TradeProposed, log))
    assert all_of(PositionChanged, log)[-1].quantity == 0
    assert [trade.pnl > 0 for trade in all_of(TradeClosed, log)] == [True]
