"""Order books: walks and queues at the simulated exchange, and depth on its way from a file to a rule and a fill."""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.agents.common.frame import QUOTE, TRADE, Frame
from quorum.api.mcp.hosting import Login
from quorum.archive.column_checks import bad_depth
from quorum.archive.layout import DEPTH
from quorum.replay.backtest import Backtest, Data
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import Event
from quorum.schemas.checks import check
from quorum.schemas.errors import ArchiveError, RefusedError
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import QuoteTicked, depth_of
from tests.api.assistant import connected, in_process
from tests.api.serving import serving
from tests.cli.commands import quorum
from tests.cli.markets import summary_of, write_book
from tests.replay.memorylog import MemoryLog
from tests.replay.venue import (
    COIN,
    TENTH,
    Row,
    Scene,
    book_of,
    check_scene,
    drive,
    frame_of,
    guard,
    order,
    quote,
    scenes,
    send,
)
from tests.schemas.samples import sparse
from tests.strategies.rules import rule_book, rule_file


def depth(at_s: float, bids: str = "99:1 98:2 97:3", asks: str = "100:1 101:2 102:3") -> Row:
    """Return a quote with these levels, each written as price:size."""
    low, high = ([[*map(float, level.split(":"))] for level in side.split()] for side in (bids, asks))
    return Row(QUOTE, at_s, (low[0][0], high[0][0], low[0][1], high[0][1], 0, 0), depth=depth_of(low, high))


def sale(at_s: float, price: float, size: float, aggressor: int = -1) -> Row:
    return Row(TRADE, at_s, (price, size, aggressor, 0, 0, 0))


FIRST = "a filled 1 @ 100 as taker at 1s"
BID = [(0.0, order("a", "buy", "2", limit="98"))]


@scenes(
    Scene(
        "a market order walks the levels, whatever the cap on volume",
        [depth(1)],
        [(0, order("a", "sell", "2.5"))],
        ["a filled 1 @ 99 as taker at 1s, 1.5 left", "a filled 1.5 @ 98 as taker at 1s"],
        TENTH,
    ),
    Scene(
        "what was taken is gone, also an hour later and in a quote without depth",
        [depth(1), quote(3600, 99, 100, 1, 1), depth(3601)],
        [(0, order("a", "buy")), (2, order("b", "buy"))],
        [FIRST, "b filled 1 @ 101 as taker at 3601s"],
    ),
    Scene(
        "a level that has left and returned is new",
        [depth(1), depth(2, asks="101:2"), depth(4)],
        [(0, order("a", "buy")), (3, order("b", "buy"))],
        [FIRST, "b filled 1 @ 100 as taker at 4s"],
    ),
    Scene(
        "a level is not new for having been out of sight, or missing in an older quote",
        [depth(1), depth(2, asks="99.5:1"), depth(0.5, asks="101:2")._replace(late_s=2), depth(4)],
        [(0, order("a", "buy")), (3, order("b", "buy"))],
        [FIRST, "b filled 1 @ 101 as taker at 4s"],
    ),
    Scene(
        "the rest beyond the depth waits, and gets no better price than the last level",
        [depth(1, asks="100:1 105:1"), depth(2, asks="100:1 105:1"), depth(3, asks="100:9")],
        [(0, order("a", "buy", "3"))],
        [f"{FIRST}, 2 left", "a filled 1 @ 105 as taker at 1s, 1 left", "a filled 1 @ 105 as taker at 3s"],
    ),
    Scene(
        "max_notional holds at every level",
        [depth(1, asks="100:1 150:9")],
        [(0, order("a", "buy", "3", most="300"))],
        [
            f"{FIRST}, 2 left",
            "a filled 1 @ 150 as taker at 1s, 1 left",
            "a canceled at 1s: the position would be worth more than max_notional",
        ],
    ),
    Scene(
        "lower bids make no room for a larger short",
        [depth(1, "99:1 60:9")],
        [(0, order("a", "sell", "3", most="198"))],
        [
            "a filled 1 @ 99 as taker at 1s, 2 left",
            "a filled 1 @ 60 as taker at 1s, 1 left",
            "a canceled at 1s: the position would be worth more than max_notional",
        ],
    ),
    Scene(
        "levels below a lot add up",
        [depth(1, asks="100:0.06 101:0.06")],
        [(0, order("a", "buy", "0.1"))],
        ["a filled 0.1 @ 101 as taker at 1s"],
    ),
    Scene(
        "a stop walks no book older than its trigger, and no further than its position",
        [depth(1), sale(3, 94, 1), depth(2)._replace(late_s=2), depth(5, "94:0.5 93:0.5 92:9")],
        [(0, order("a", "buy")), (0, guard("s", "sell", stop="95", entry="a"))],
        [
            FIRST,
            "s filled 0.5 @ 94 as taker at 5s, 1.5 left",
            "s filled 0.5 @ 93 as taker at 5s, 1 left",
            "s canceled at 5s: no position left to close",
        ],
    ),
    Scene(
        "a marketable limit waits for a quote, walks to its limit, and is then first in the queue",
        [depth(0), sale(0.5, 99, 9), depth(1), depth(2), sale(3, 100.5, 0.5)],
        [(0, order("a", "buy", "2", limit="100.5"))],
        [f"{FIRST}, 1 left", "a filled 0.5 @ 100.5 as maker at 3s, 0.5 left"],
    ),
    Scene(
        "a stop entry with a limit walks to that limit",
        [depth(0, asks="99.5:1"), sale(0.5, 100, 9, 1), depth(1)],
        [(0, order("a", "buy", "2", stop="100", limit="100.5"))],
        [f"{FIRST}, 1 left"],
    ),
    Scene(
        "sellers serve the queue first, and later bids are behind",
        [depth(1), depth(2, "98:50"), sale(3, 98, 1.5), sale(4, 98, 9, 1), sale(5, 98, 9, 0), sale(6, 98, 1)],
        [*BID],
        ["a filled 0.5 @ 98 as maker at 6s, 1.5 left"],
    ),
    Scene(
        "a trade that a quote has already shown does not count twice",
        [depth(1), depth(3, "98:0.5"), sale(2, 98, 1.5)._replace(late_s=2), sale(5, 98, 1)],
        [*BID],
        ["a filled 0.5 @ 98 as maker at 5s, 1.5 left"],
    ),
    Scene(
        "a limit beyond the depth is last, and a trade through it fills its own size",
        [depth(1, "99:1"), sale(2, 98, 500), sale(3, 97, 0.3)],
        [*BID],
        ["a filled 0.3 @ 98 as maker at 3s, 1.7 left"],
    ),
    Scene(
        "own orders share a trade",
        [depth(1), sale(2, 98, 4.5)],
        [*BID, (0, order("b", "buy", limit="98"))],
        ["a filled 2 @ 98 as maker at 2s", "b filled 0.5 @ 98 as maker at 2s, 0.5 left"],
    ),
    Scene(
        "the better of two own limits is served first, by a trade and by a quote",
        [depth(1), sale(2, 96, 1), depth(3, "95:1", "96:1 99:1")],
        [(0, order("b", "buy", limit="97")), *BID],
        ["a filled 1 @ 98 as maker at 2s, 1 left", "a filled 1 @ 98 as maker at 3s"],
    ),
    Scene(
        "what one own limit got of a trade does not shorten the queue of another",
        [depth(1), sale(2, 97, 3), sale(3, 97, 2.5)],
        [*BID, (0, order("b", "buy", limit="97"))],
        ["a filled 2 @ 98 as maker at 2s", "b filled 0.5 @ 97 as maker at 3s, 0.5 left"],
    ),
    Scene(
        "the stops of two entries do not take the same level",
        [depth(1, asks="100:2"), depth(5, "94:1 93:1")],
        [(0, x) for name in "ab" for x in (order(name, "buy"), guard(f"s{name}", "sell", "1", stop="95", entry=name))],
        [
            FIRST,
            "b filled 1 @ 100 as taker at 1s",
            "sa filled 1 @ 94 as taker at 5s",
            "sb filled 1 @ 93 as taker at 5s",
        ],
    ),
    Scene(
        "a stop that has emptied a still book waits only a minute",
        [depth(1, asks="100:2"), *(depth(at, "94:0.5 93:0.5") for at in (100, 159, 160))],
        [(0, order("a", "buy", "2")), (0, guard("s", "sell", stop="95", entry="a"))],
        [
            "a filled 2 @ 100 as taker at 1s",
            "s filled 0.5 @ 94 as taker at 100s, 1.5 left",
            "s filled 0.5 @ 93 as taker at 100s, 1 left",
            "s filled 1 @ 93 as taker at 160s",
        ],
    ),
    Scene(
        "so does an exit on quotes that have lost their sizes",
        [depth(1), quote(3, 98, 100, 0, 0), quote(63, 99, 100, 0, 0)],
        [(0, order("a", "buy")), (2, replace(order("x", "sell"), reduce_only=True))],
        [FIRST, "x filled 1 @ 98 as taker at 63s"],
    ),
    Scene(
        "an offer at the limit fills it once, but not in a locked book",
        [depth(1), depth(2, "98:2", "98:1 99:1"), depth(3, "97:1", "98:1 99:1"), depth(4, "97:1", "98:1 99:1")],
        [*BID],
        ["a filled 1 @ 98 as maker at 3s, 1 left"],
    ),
)
def test_fills(scene: Scene) -> None:
    check_scene(scene)


PRICES, SIZES = st.integers(97, 102), st.integers(1, 3)
LEVEL = st.none() | PRICES.map(str)
ORDERS = st.builds(order, st.just(""), st.sampled_from(["buy", "sell"]), SIZES.map(str), limit=LEVEL, stop=LEVEL)
ROWS = st.one_of(
    st.builds(lambda p, a, b: depth(0, f"{p}:{a} {p - 1}:{b}", f"{p + 1}:{b} {p + 3}:{a}"), PRICES, SIZES, SIZES),
    st.builds(lambda p, a: quote(0, p, p + 1, a, a), PRICES, SIZES),
    st.builds(sale, st.just(0), PRICES, SIZES, st.integers(-1, 1)),
)


@given(st.lists(st.tuples(ROWS, st.none() | ORDERS), min_size=10, max_size=30))
def test_spans_equal_single_rows_with_a_restart_after_each(steps: list[tuple[Row, Any]]) -> None:
    frame = frame_of([row._replace(occurred_s=20 * n) for n, (row, _) in enumerate(steps)])
    commands = {n: [replace(each, id=str(n))] for n, (_, each) in enumerate(steps, 1) if each}
    bulk, single, events = SimulatedExchange(book_of()), SimulatedExchange(book_of()), list[Event]()
    for row in range(len(frame)):
        events += single.on_row(Frame.of_events([frame.event(row, "", 0)], (COIN,)), 0)
        for command in commands.get(row + 1, ()):
            events += send(single, command, frame.observed_at.item(row))
        single.restore(single.snapshot())
    assert drive(bulk, [frame], commands, spans=True) == events
    assert bulk.snapshot() == single.snapshot()


@given(st.lists(ORDERS, min_size=8, max_size=20))
def test_a_book_that_stands_still_gives_no_more_than_it_shows(orders: list[Any]) -> None:
    frame, filled = frame_of([depth(100 * n) for n in range(22)]), Counter[str]()
    commands = {n: [replace(each, id=str(n))] for n, each in enumerate(orders, 1)}
    for fill in drive(SimulatedExchange(book_of()), [frame], commands, spans=True):
        if isinstance(fill, OrderFilled):
            filled[fill.side] += int(fill.quantity)
            assert filled[fill.side] <= {1: 1, 3: 3, 5: 6}[int(abs(2 * fill.price - 199))]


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
    names = 'a=series("quote.spread_bps"), b=series("quote.imbalance"), c=series("quote.depth_imbalance")'
    code = rule_file("return 1 - last", names, "from quorum.indicators import series")
    frame, log = frame_of(rows), MemoryLog()
    run = Backtest(
        rule_book(code, [COIN]), Data(frame.cut(lo, lo + step) for lo in range(0, len(rows), step)), sink=log
    )
    for _ in run:
        run.desk.restore(run.desk.snapshot())
    return [json.loads(line)["reason"].partition(": ")[2] for line in log.lines["signals"]]


@pytest.mark.parametrize("step", [1, 2, 9])
@pytest.mark.parametrize(("at_s", "first"), [(61, "a 400, b 0, c 0"), (62, "a 200, b 0.5, c -0.2")])
def test_a_rule_reads_the_last_quote_of_its_moment_and_no_later_one(step: int, at_s: int, first: str) -> None:
    rows = [depth(1, "99:3 98:1", "101:1 102:5"), sale(61, 100, 1), quote(at_s, 98, 102, 0, 0), sale(121, 100, 1)]
    assert reasons([sale(-1, 100, 1), *rows], step) == [first, "a 400, b 0, c 0"]


def test_a_rule_that_reads_quotes_is_refused_without_them() -> None:
    with pytest.raises(ArchiveError, match="no quotes for the series"):
        reasons([sale(1, 100, 1)], 1)
    with pytest.raises(ArchiveError, match="no depth for the series"):
        reasons([quote(1, 99, 100, 1, 1)], 1)


@pytest.mark.slow
def test_imported_levels_fill_a_replay_and_reach_its_audit_and_mcp(tmp_path: Path) -> None:
    names = [f"{side}[{n}].{what}" for n in range(3) for side in ("asks", "bids") for what in ("price", "amount")]
    lines = (f"{1_700_000_000 + n}000000,100,1,99,1,101,1,98,2,,,97,3\n" for n in range(300))
    (tmp_path / "x.csv").write_text(f"timestamp,{','.join(names)}\n{''.join(lines)}")
    options = "--instrument", COIN, "--depth", "9", "--into", tmp_path / "archive"
    assert (result := quorum("import", "ticks", tmp_path / "x.csv", *options)).code == 0, result
    summary = summary_of(write_book(tmp_path, [COIN], features={"bar_s": 60}, risk={"order_quantity": 3}))
    journal = map(json.loads, (tmp_path / "run/log/journal.jsonl").read_text().splitlines())
    assert [(float(x["price"]), x["quantity"]) for x in journal if "leaves_quantity" in x] == [(100, "1"), (101, "1")]
    assert "Orders that were larger than the recorded depth: " in str(summary)
    assert quorum("audit", tmp_path / "run", "--code", tmp_path / "rule.py").code == 0
    with serving(tmp_path / "run") as server, connected(in_process("venue", Login(server.url, server.token()))) as mcp:
        asked = {"book": server.sources.all()[0].id, "symbol": COIN}
        levels = mcp.call("get_orderbook", **asked)
        assert (levels["bids"], levels["asks"]) == ([[99, 1], [98, 2], [97, 3]], [[100, 1], [101, 1]])
        assert not mcp.call("get_ticker", **asked)["quote"].get("depth")
