"""Imports of recorded Binance streams: trades and quotes of one symbol, other streams and damaged lines."""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quorum.schemas.errors import ArchiveError
from tests.support.importers.files.files import TICKS, imported, rows, text_file

MS = 1_723_161_256_361


def line(stream: str, received_ms: int = MS, **data: Any) -> str:
    return f"{received_ms * 10**6} {json.dumps({'stream': stream, 'data': data})}\n"


def trade(number: int, *, symbol: str = "BTCUSDT", received_ms: int = MS, **other: Any) -> str:
    data: dict[str, Any] = {"s": symbol, "t": number, "p": "60000.5", "q": "0.25", "m": True, "T": MS} | other
    return line("btcusdt@trade", received_ms, **data)


def quote(number: int, **other: Any) -> str:
    data: dict[str, Any] = {"s": "BTCUSDT", "u": number, "b": "60000", "B": "1", "a": "60001", "A": "2"} | other
    return line("btcusdt@bookTicker", **data)


def test_imports_trades_and_quotes_from_a_recording(tmp_path: Path) -> None:
    content = trade(1) + quote(7, T=MS) + line("btcusdt@depth@0ms") + trade(2, m=False)
    reports = imported(text_file(tmp_path / "r.raw.gz", content), TICKS)
    assert [(report.kind, report.rows_read, report.rows_kept) for report in reports] == [
        ("trades", 2, 2),
        ("quotes", 1, 1),
    ]
    sold, bought = rows(tmp_path / "archive", "trades")
    assert (sold["number"], sold["price"], sold["size"], sold["side"]) == (1, 60000.5, 0.25, -1)
    assert (bought["side"], bought["occurred_at"]) == (1, MS * 10**6)
    (book,) = rows(tmp_path / "archive", "quotes")
    assert (book["bid"], book["ask"], book["bid_size"], book["ask_size"]) == (60000.0, 60001.0, 1.0, 2.0)
    assert "1 messages of another stream skipped: btcusdt@depth@0ms" in reports[0].notes


def test_spot_quotes_are_timed_by_when_they_were_received(tmp_path: Path) -> None:
    _, report = imported(text_file(tmp_path / "r.raw", trade(1, received_ms=MS - 100) + quote(7)), TICKS)
    (book,) = rows(tmp_path / "archive", "quotes")
    assert book["occurred_at"] == book["observed_at"] == (MS + 100) * 10**6  # corrected by the trade's clock skew
    assert report.clock_skew_ms == 100


def test_damaged_lines_are_dropped_and_counted(tmp_path: Path) -> None:
    bad = [
        "1723161256361000000 {cut off",
        "soon {}",
        f"{'9' * 30} {trade(3).split(' ', 1)[1].strip()}",
        trade(2**70).strip(),
        trade(4, T=2**62).strip(),
        trade(5, T=-1).strip(),
    ]
    reports = imported(text_file(tmp_path / "r.raw", trade(1) + "\n".join(bad) + "\n\x1b\xff\n" + trade(6)), TICKS)
    assert [row["number"] for row in rows(tmp_path / "archive", "trades")] == [1, 6]
    (dropped,) = reports[0].dropped.values()
    assert (dropped.rows, reports[0].rows_read, reports[0].rows_kept) == (7, 9, 2)


def test_drops_trades_and_quotes_with_invalid_prices_or_sizes(tmp_path: Path) -> None:
    content = trade(1) + trade(2, p="NaN") + trade(3, q="-1") + trade(4, p="x") + quote(1, T=MS, b="60002")
    content += quote(2, T=MS)
    trades, quotes = imported(text_file(tmp_path / "r.raw", content), TICKS)
    assert (trades.rows_kept, trades.rows_dropped) == (1, 3)
    assert [dropped.example for dropped in quotes.dropped.values()] == ["row 5: bid 60002.0"]


def test_a_recording_of_several_symbols_requires_a_choice(tmp_path: Path) -> None:
    path = text_file(tmp_path / "r.raw", trade(1) + trade(9, symbol="ETHUSDT"))
    with pytest.raises(ArchiveError, match=r"BTCUSDT, ETHUSDT.*choose one with --symbol"):
        imported(path, TICKS)
    imported(path, msgspec.structs.replace(TICKS, symbol="ETHUSDT"))
    assert [row["number"] for row in rows(tmp_path / "archive", "trades")] == [9]


def test_rejects_a_truncated_recording(tmp_path: Path) -> None:
    path = text_file(tmp_path / "r.raw.gz", "".join(trade(number) for number in range(1_000)))
    text_file(tmp_path / "cut.raw", path.read_bytes()[:-20]).rename(tmp_path / "cut.raw.gz")
    with pytest.raises(ArchiveError, match="cannot be read"):
        imported(tmp_path / "cut.raw.gz", TICKS)
    assert not (tmp_path / "archive").exists()


def test_a_snapshot_of_databento_gives_its_best_level_scaled(tmp_path: Path) -> None:
    names = ",".join(f"{name}_0{n}" for n in range(2) for name in ("bid_px", "ask_px", "bid_sz", "ask_sz"))
    head = f"ts_recv,ts_event,rtype,publisher_id,instrument_id,action,side,depth,price,size,{names}"
    row = f"{MS}000000,{MS}000000,10,1,7,A,B,0,9000000000,1,9000000000,10000000000,1,2,8000000000,{2**63 - 1},3,0"
    imported(text_file(tmp_path / "x.csv", f"{head}\n{row}\n"), TICKS)
    (found,) = rows(tmp_path / "archive", "quotes")
    assert [found[name] for name in ("bid", "ask", "bid_size", "ask_size")] == [9, 10, 1, 2]


def test_a_snapshot_of_tardis_gives_its_best_level(tmp_path: Path) -> None:
    names = [f"{side}[{n}].{what}" for n in range(2) for side in ("asks", "bids") for what in ("price", "amount")]
    imported(text_file(tmp_path / "x.csv", f"timestamp,{','.join(names)}\n{MS}000,10,2,9,1,11,4,8,3\n"), TICKS)
    (found,) = rows(tmp_path / "archive", "quotes")
    assert [found[name] for name in ("bid", "ask", "bid_size", "ask_size")] == [9, 10, 1, 2]
