"""`make bench` fails on other trades, on a broken case and on more calls, but never on a time."""

import sys

import pyarrow.parquet as pq
import pytest

from benchmarks import markets, speed
from benchmarks.universe import Used, measured


def test_a_slow_case_is_reported_with_its_spread_and_only_a_broken_one_fails(monkeypatch, capsys):
    seconds = iter([900.0, 100.0, 200.0])

    def slow(_):
        return speed.Timed(Used(next(seconds)), [2.0])

    def broken(_):
        return speed.Timed(measured(sys.executable, "-c", "exit('no data')"), [1.0])

    monkeypatch.setattr(speed, "ROWS", dict.fromkeys((broken, slow), speed.Row("case", ["peer"])))
    (failure,) = speed.run(["broken", "slow"], 3)
    assert failure.endswith("no data")
    assert "| 200 s | peer, 2 s | 100.00 | 50.00 to 450.00 |" in capsys.readouterr().out


def test_too_many_calls_fail(monkeypatch):
    monkeypatch.setattr(speed, "calls", lambda: speed.MOST_CALLS | {"trade": speed.MOST_CALLS["trade"] + 1})
    (failure,) = speed.check_calls()
    assert failure.startswith("a trade takes")


@pytest.mark.parametrize("printed", ["3 100.0", "2 100.02", "2 nan"])
def test_a_peer_must_make_the_same_trades(printed: str) -> None:
    speed.check_same("peer", "2 100.001", fills=3, equity=100.0)
    with pytest.raises(SystemExit):
        speed.check_same("peer", printed, fills=3, equity=100.0)


@pytest.mark.parametrize(("ours", "theirs"), [(100, 112), (0, 0), (100, float("nan"))])
def test_a_peer_with_other_rules_must_come_close(ours, theirs):
    speed.check_close("fills", "peer", 100, 109, 0.1)
    with pytest.raises(SystemExit):
        speed.check_close("fills", "peer", ours, theirs, 0.1)


def test_invented_markets_repeat(tmp_path, monkeypatch):
    monkeypatch.setattr(markets, "IS_REAL", False)
    first, second = (pq.read_table(markets.Markets(tmp_path).ibm) for _ in range(2))
    assert first == second
    assert len(first) > 23 * 250
