"""A quote's depth: it is checked, changes no fill, and reaches MCP. Rules read the series that quotes provide."""

import json
from pathlib import Path

import pyarrow as pa
import pytest
from msgspec.structs import replace

from quorum.api.mcp.hosting import Login
from quorum.archive.column_checks import bad_depth
from quorum.archive.layout import DEPTH, write
from quorum.market.frame import QUOTE, TRADE
from quorum.replay.backtest import Backtest, Data
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_S
from quorum.schemas.checks import check
from quorum.schemas.errors import ArchiveError, RefusedError
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import QuoteTicked, depth_of
from tests.support.api.assistant import connected, in_process
from tests.support.api.serving import serving
from tests.support.cli.commands import quorum
from tests.support.cli.markets import summary_of, write_book
from tests.support.replay.memorylog import MemoryLog
from tests.support.replay.venue import COIN, Row, book_of, drive, frame_of, order, quote
from tests.support.schemas.samples import sparse
from tests.support.strategies.rules import rule_book, rule_file


def depth(at_s: float, bids: str = "99:1 98:2 97:3", asks: str = "100:1 101:2 102:3") -> Row:
    """Return a quote with these levels, each written as price:size."""
    low, high = ([[*map(float, level.split(":"))] for level in side.split()] for side in (bids, asks))
    return Row(QUOTE, at_s, (low[0][0], high[0][0], low[0][1], high[0][1], 0, 0), depth=depth_of(low, high))


def sale(at_s: float, price: float, size: float) -> Row:
    return Row(TRADE, at_s, (price, size, -1, 0, 0, 0))


def test_depth_changes_no_fill() -> None:
    deep = [depth(10 * n, asks=f"{100 + n}:1 110:2 120:3") for n in range(5)]
    commands = {1: [order("a", "buy", "3"), order("b", "sell", "1", limit="99")]}
    flat = [row._replace(depth=()) for row in deep]
    events = drive(SimulatedExchange(book_of()), [frame_of(deep)], commands, spans=True)
    assert events == drive(SimulatedExchange(book_of()), [frame_of(flat)], commands, spans=True)
    assert [f"{x.quantity} at {x.price:.0f}" for x in events if isinstance(x, OrderFilled) and x.order == "a"] == [
        "3 at 101"
    ]


@pytest.mark.parametrize("number", [0.0, -1.0, 8.0, 10.0, 11.0, 13.0, 1e13, 1e19, float("nan")])
def test_files_and_events_refuse_the_same_depth(number: float) -> None:
    good = 9.0, 12.0, 1.0, 1.0, 8.0, 0.0, 1.0, 0.0, 0.0, 0.0, 0.0, 0.0
    cases = [(*good[:n], number, *good[n + 1 :]) for n in range(13)]
    cases += good, (), (*good, 7.0, 14.0, 1.0, 1.0), (0.0,) * 400
    table = pa.table({"bid": [10.0] * len(cases), "ask": [11.0] * len(cases), "depth": pa.array(cases, DEPTH.type)})
    for case, is_bad in zip(cases, bad_depth(table), strict=True):
        event = replace(sparse(QuoteTicked), bid=10.0, ask=11.0, depth=case)
        if is_bad:
            with pytest.raises(RefusedError, match="depth"):
                check(event)
        else:
            check(event)


def reasons(rows: list[Row], step: int) -> list[str]:
    """Return what a rule that turns on every bar has read of the quotes."""
    names = 'a=series("quote.spread_bps"), b=series("quote.imbalance")'
    code = rule_file("return 1 - last", names, "from quorum.indicators import series")
    frame = frame_of(rows)
    log = MemoryLog()
    run = Backtest(
        rule_book(code, [COIN]), Data(frame.cut(lo, lo + step) for lo in range(0, len(rows), step)), sink=log
    )
    for _ in run:
        run.desk.restore(run.desk.snapshot())
    return [json.loads(line)["reason"].partition(": ")[2] for line in log.lines["signals"]]


@pytest.mark.parametrize("step", [1, 2, 9])
@pytest.mark.parametrize(("at_s", "first"), [(61, "a 400, b 0"), (62, "a 200, b 0.5")])
def test_a_rule_reads_the_last_quote_of_its_moment_and_no_later_one(step: int, at_s: int, first: str) -> None:
    rows = [depth(1, "99:3 98:1", "101:1 102:5"), sale(61, 100, 1), quote(at_s, 98, 102, 0, 0), sale(121, 100, 1)]
    assert reasons([sale(-1, 100, 1), *rows], step) == [first, "a 400, b 0"]


def test_a_rule_that_reads_quotes_is_refused_without_them() -> None:
    with pytest.raises(ArchiveError, match="no quotes for the series"):
        reasons([sale(1, 100, 1)], 1)


@pytest.mark.slow
def test_archived_depth_passes_the_audit_and_reaches_mcp(tmp_path: Path) -> None:
    best = {"key": COIN, "bid": 99.0, "ask": 100.0, "bid_size": 1.0, "ask_size": 1.0}
    levels = depth_of([(99, 1), (98, 2), (97, 3)], [(100, 1), (101, 1)])
    times = [(1_700_000_000 + second) * NS_PER_S for second in range(300)]
    quotes = [best | {"number": at, "occurred_at": at, "observed_at": at, "depth": levels} for at in times]
    write(tmp_path / "archive", "quotes", pa.Table.from_pylist(quotes), "test")
    summary_of(write_book(tmp_path, [COIN], features={"bar_s": 60}, risk={"order_quantity": 3}))
    assert quorum("audit", tmp_path / "run", "--code", tmp_path / "rule.py").code == 0
    with serving(tmp_path / "run") as server, connected(in_process("venue", Login(server.url, server.token()))) as mcp:
        asked = {"book": server.sources.all()[0].id, "symbol": COIN}
        shown = mcp.call("get_orderbook", **asked)
        assert (shown["bids"], shown["asks"]) == ([[99, 1], [98, 2], [97, 3]], [[100, 1], [101, 1]])
        assert not mcp.call("get_ticker", **asked)["quote"].get("depth")
